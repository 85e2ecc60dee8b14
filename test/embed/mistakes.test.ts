import { mkdirSync, readdirSync, realpathSync, writeFileSync } from "node:fs";
import { expect, test } from "vitest";
import { RateLimitStore } from "../../clerk/adapters/expressRateLimit.js";
import { ClerkStore } from "../../clerk/adapters/expressSession.js";
import { KeyvClerk } from "../../clerk/adapters/keyv.js";
import type { Transaction } from "../../clerk/index.js";
import { Queue } from "../../clerk/recipes/queue/queue.js";
import { commands } from "../../cli/commands.js";
import { Metadata, MprpcController } from "../../rpc/index.js";
import { mprpcScript } from "../support/processCluster.js";
import { Subprocess } from "../support/subprocess.js";
import { tempDir } from "../support/tempDir.js";
import { runInTerminal } from "../support/terminal.js";
import { start } from "./instances.js";

test("an argument that would be ignored is rejected, with advice", async () => {
  const node = await start({ dataDir: tempDir() });
  const { clerk } = node;
  const options = [{ ttlMs: 5 }] as unknown as [];
  expect(() => node.ready(...options)).toThrow("Promise.race");
  expect(() => clerk.namespace("a/", ...options)).toThrow("to each call");
  expect(() => clerk.json("a/", undefined, ...options)).toThrow("to each call");
  expect(() => new Queue(clerk, "q", undefined, ...options)).toThrow("to enqueue or work");
  await expect(clerk.put("a", "", new Date() as never)).rejects.toThrow(/ttlMs.*not Date/);
  expect(() => new MprpcController(new Metadata() as never)).toThrow(/metadata.*not Metadata/);
  await expect(clerk.put("a", Buffer.alloc(5e6))).rejects.toThrow("maxRequestBytes");
});

test("a call whose obvious reading would be wrong is rejected", async () => {
  const { clerk } = await start({ dataDir: tempDir() });
  await clerk.put("log/1", "");
  for (const range of [
    { from: "log/", to: undefined },
    { from: undefined, to: "m" },
  ]) {
    await expect(clerk.deleteRange(range)).rejects.toThrow("is undefined");
    expect(() => clerk.transaction().deleteRange(range)).toThrow("is undefined");
    expect(await clerk.count(range)).toBe(1);
  }
  expect(await clerk.deleteRange({ from: "log/" })).toMatchObject({ count: 1 });

  const ttl = { ttlMs: 5 } as never;
  await expect(clerk.add("n", 1, ttl)).rejects.toThrow("initialTtlMs");
  await expect(clerk.update("n", () => "", ttl)).rejects.toThrow("initialTtlMs");
  expect(() => clerk.transaction().add("n", 1, ttl)).toThrow("initialTtlMs");
  for (const options of [undefined, {}])
    expect(() => new RateLimitStore(clerk, options as never)).toThrow("share their counters");
});

test.each([RateLimitStore, ClerkStore, KeyvClerk])("$name requires a Clerk", (Adapter) => {
  const options = { prefix: "a/" };
  expect(() => new Adapter(undefined as never, options)).toThrow("must be a Clerk");
  expect(() => new Adapter(Promise.resolve() as never, options)).toThrow("await the promise");
});

test("a transaction's callback may return nothing, but must not be async", async () => {
  const { clerk } = await start({ dataDir: tempDir() });
  const failing = () => clerk.transaction().check("missing", 1);
  // This promise also rejects, which must not become an unhandled rejection.
  const late = async (steps: Transaction): Promise<unknown> =>
    steps.put("a", `${await clerk.count()}`);
  expect(() => failing().ifAbsent("a", late)).toThrow("no async function");
  // @ts-expect-error -- It is also a type error.
  expect(() => failing().otherwise(late)).toThrow("no async function");
  const result = failing().otherwise((steps) => void steps.put("a", "1").read("a"));
  expect(await result.commit()).toMatchObject({ ok: false, reads: [{ value: "1" }] });
});

test("an adapter uses a namespace's prefix, but not its codec", async () => {
  const { clerk } = await start({ dataDir: tempDir() });
  await new KeyvClerk(clerk.json<number>("app/")).set("a", "text");
  expect(await clerk.list({ prefix: "app/" }).toArray()).toMatchObject([{ value: "text" }]);
});

async function runCommand(name: string, ...args: string[]): Promise<string> {
  return (await runInTerminal((await commands[name]![0]()).command, args)).err;
}

test.each(["~", "$HOME", "file:."])(
  "a directory named %s is opened, but never created",
  async (name) => {
    const parent = tempDir();
    const dataDir = `${parent}/${name}/store`;
    for (const options of [{ dataDir }, { dataDir: parent, settings: { backupDir: dataDir } }])
      await expect(start(options)).rejects.toThrow("is not expanded");
    for (const err of [
      await runCommand("cert", "init", dataDir),
      await runCommand("gen", "--out", dataDir, "proto/raftRPC.proto"),
      await runCommand("restore", "backup", "--peers", "none", "--data-dir", dataDir),
    ])
      expect(err).toContain("is not expanded");
    expect(readdirSync(parent)).toEqual([]);
    mkdirSync(`${parent}/${name}`);
    await start({ dataDir: `${dataDir}/~other` });
  },
);

test("a path that starts with a quote is rejected, and the error says where its data is", async () => {
  const [cwd, quoted] = [tempDir(), '"/srv/data"'];
  const dataDir = tempDir();
  for (const options of [
    { dataDir: quoted },
    { dataDir, certs: quoted, address: "127.0.0.1:1", peers: ["127.0.0.1:1"] },
    { dataDir, settings: { backupDir: quoted } },
  ])
    await expect(start(options)).rejects.toThrow(/starts with a quote: write it without quotes$/);
  mkdirSync(`${cwd}/${quoted}`, { recursive: true });
  writeFileSync(`${cwd}/nodes.conf`, "node0ip=127.0.0.1\nnode0port=1\n");
  const env = { ...process.env, KV_DATA_DIR: quoted };
  const server = new Subprocess([mprpcScript, "server", "-f", "nodes.conf"], { cwd, env });
  expect((await server.result()).err).toContain(
    `move the contents of ${realpathSync(cwd)}/${quoted} there`,
  );
});

test.each(["missing.backup", "."])("restore names the mistyped file %j", async (file) => {
  const err = await runCommand("restore", file, "--peers", "none", "--data-dir", tempDir());
  expect(err).toContain(`"${file}" does not exist, or is not a regular file`);
});

import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdir, mkdtemp, readFile, rm, symlink, writeFile } from "node:fs/promises";
import { createRequire } from "node:module";
import path from "node:path";
import { build } from "esbuild";
import { beforeAll, describe, expect, it } from "vitest";
import { waitTimeoutMs } from "../../support/eventually.js";
import { freePorts } from "../../support/freePorts.js";
import { execute } from "../../support/subprocess.js";
import { hasTool } from "../../support/tools.js";
import { installed, requireBanner } from "./installed.js";

/** Verifies that the CLI and generated code work in a project that has installed only this package. */

const compiler = path.resolve("node_modules/typescript/bin/tsc");
const dir = installed.project;

const proto = `syntax = "proto3";
package demo;
import "google/protobuf/timestamp.proto";
message class { string delete = 1; }
message demo { Text text = 1; }
message Text {
  enum Tone { PLAIN = 0; LOUD = 1; }
  message Part { repeated uint64 numbers = 1; }
  string text = 1;
  int64 count = 2;
  google.protobuf.Timestamp at = 3;
  map<int64, Part> parts = 4;
  oneof choice { int64 number = 5; bytes raw = 6; }
  optional sint64 maybe = 7;
  Tone tone = 8;
  class in = 9;
}
service Echo { rpc Say(Text) returns (Text); rpc Repeat(Text) returns (stream Text); }
service Codec { rpc delete(class) returns (class); }
`;

const sample = (integer: string, suffix: string): string => `
import { MprpcChannel, RpcError, RpcProvider, type ChannelCredentials, type MprpcController, type MessageStream } from "mprpc-raft/rpc";
import { Text } from "./gen/messages.js";
import { Codec, Codec_Stub, Echo, Echo_Stub, TextCodec } from "./gen/services.js";

class EchoService extends Echo {
  override Say(request: Text, controller: MprpcController): Text.$Properties {
    const count: ${integer} = request.count;
    if (controller.isCanceled()) throw new Error("canceled");
    return { ...request, count: count + 1${suffix}, tone: Text.Tone.LOUD, at: { seconds: 5${suffix} } };
  }
  override async *Repeat({ text, count }: Text): AsyncGenerator<Text.$Properties> {
    for (let left: ${integer} = count; left > 0; left--) yield { text, count: left };
  }
}
// The compiler must reject wrong types:
// @ts-expect-error
export const misuse = (stub: Echo_Stub) => stub.Say({ text: 5 });
// @ts-expect-error
export const promised = (stub: Echo_Stub): Promise<Text> => stub.Repeat({});
// @ts-expect-error
class Single extends EchoService { override Repeat(): Text.$Properties { return {}; } }
// @ts-expect-error
class Misspelt extends Codec { override Delete() { return {}; } }
// A handshake can use the client of a service without streams:
export const credentials: ChannelCredentials = {
  async authenticate(connection) { await new Codec_Stub(connection).delete({}); },
};

const provider = new RpcProvider();
provider.notifyService(new EchoService());
const { port } = await provider.run("127.0.0.1", 0);
const channel = new MprpcChannel({ host: "127.0.0.1", port });
const reply: Text = await new Echo_Stub(channel).Say({ text: "a", count: 41${suffix}, parts: { 7: { numbers: [2${suffix}] } } });
const failure: unknown = await new Echo_Stub(channel).Say({ count: 0.5 as never }).catch((e: unknown) => e);
console.log(String(reply.count), reply.text, reply.tone, String(reply.at?.seconds), Object.keys(reply.parts));
console.log(failure instanceof RpcError && failure.message, TextCodec.decode(new Uint8Array(0)).text === "");
const stream: MessageStream<Text> = new Echo_Stub(channel).Repeat({ text: "r", count: 2${suffix} });
for await (const { text, count } of stream) console.log(text, String(count));
channel.close();
await provider.close();
`;

/** Adds one of our development dependencies to the project. */
async function linkPackage(name: string): Promise<void> {
  const link = path.join(dir, "node_modules", name);
  await mkdir(path.dirname(link), { recursive: true });
  await rm(link, { force: true });
  await symlink(path.resolve("node_modules", name), link);
}

beforeAll(() => writeFile(path.join(dir, "demo.proto"), proto));

function mprpc(...args: string[]) {
  const script = path.join(dir, "node_modules/.bin/mprpc-raft");
  return execute(process.execPath, [script, ...args], { cwd: dir, timeout: waitTimeoutMs });
}

/** A sample application test. `test` is provided by the test runner. */
const applicationTest = `
test("uses a test cluster", async () => {
  const cluster = await startTestCluster();
  try {
    const clerk = cluster.clerk();
    await clerk.put(new TextEncoder().encode("a"), Uint8Array.of(49));
    const stopped = await cluster.leader();
    await cluster.stop(stopped);
    assert.equal(await clerk.add("a", 1), 2);
    await cluster.start(stopped);
    const lock = await clerk.lock("job");
    assert.ok((await clerk.transaction().holding(lock).put("a", "x").commit()).ok);
    const error = await clerk.add("a", 1).catch((thrown) => thrown);
    assert.ok(error instanceof ClerkError);
    assert.ok(error instanceof require("mprpc-raft/clerk").ClerkError);
    await new KeyvClerk(clerk).set("b", "1");
  } finally {
    await cluster.close();
  }
}, ${waitTimeoutMs});
`;
const imports = `
import assert from "node:assert";
import { createRequire } from "node:module";
import { ClerkError } from "mprpc-raft/clerk";
import { KeyvClerk } from "mprpc-raft/keyv";
import { startTestCluster } from "mprpc-raft/testing";
const require = createRequire(import.meta.url);
`;
const requires = `
const assert = require("node:assert");
const { ClerkError } = require("mprpc-raft/clerk");
const { KeyvClerk } = require("mprpc-raft/keyv");
const { startTestCluster } = require("mprpc-raft/testing");
`;

const vitestCommand = [
  process.execPath,
  path.resolve("node_modules/vitest/vitest.mjs"),
  "run",
  "--globals",
];

/** Writes an application's test file, and runs `command` with its name. Rejects if the test fails. */
async function runTestFile(file: string, header: string, command: string[], nodeOptions = "") {
  await writeFile(path.join(dir, file), header + applicationTest);
  const env = { PATH: process.env["PATH"], NODE_OPTIONS: nodeOptions };
  const { stdout, stderr } = await execute(command[0]!, [...command.slice(1), file], {
    cwd: dir,
    env,
  });
  return stdout + stderr;
}

describe("the client and the test cluster", () => {
  // Before 20.19, Node.js can't require an ES module.
  const noRequireEsm = "--no-experimental-require-module";
  const olderNode = process.allowedNodeEnvironmentFlags.has(noRequireEsm) ? noRequireEsm : "";

  it.each([
    ["node.test.mjs", `${imports} import { test } from "node:test";`],
    ["node.test.cjs", `${requires} const { test } = require("node:test");`],
  ])("work under node:test in %s", async (file, header) => {
    const command = [process.execPath, "--test", "--test-reporter=tap"];
    expect(await runTestFile(file, header, command, olderNode)).toContain("# pass 1");
  });

  it("work under Vitest", async () => {
    expect(await runTestFile("vitest.test.mjs", imports, vitestCommand)).toContain("1 passed");
  });

  it.for([
    ["jest.test.cjs", requires, ""],
    ["jest.test.mjs", imports, "--experimental-vm-modules"],
  ] as const)("work under Jest in %s", async ([file, header, nodeOptions], { skip }) => {
    skip(!hasTool("jest"));
    const command = ["jest", "--testRegex=jest.test", "--runTestsByPath"];
    expect(await runTestFile(file, header, command, nodeOptions)).toContain("1 passed");
  });

  it("can be bundled without the optional peer dependencies", async () => {
    const contents = 'export { Clerk } from "mprpc-raft/clerk";';
    const stdin = { contents, resolveDir: dir };
    const { outputFiles } = await build({ stdin, bundle: true, platform: "node", write: false });
    expect(outputFiles[0]!.text).not.toContain("express-session");
  });
});

describe.each(["before", "after"])("fake timers that are installed %s the import", (when) => {
  async function run(file: string, header: string, [program, ...args]: string[]): Promise<string> {
    const tests = await readFile("test/system/package/fakeTimers.cjs", "utf8");
    await writeFile(path.join(dir, file), header + (when === "before" ? "fake();" : "") + tests);
    const env = { PATH: process.env["PATH"] };
    const { stdout, stderr } = await execute(program!, [...args, file], { cwd: dir, env });
    return stdout + stderr;
  }

  it("are ignored under Jest", async ({ skip }) => {
    skip(!hasTool("jest"));
    const header =
      "const load = require, runner = jest, fake = () => jest.useFakeTimers({ now: 0 });";
    const command = ["jest", "--testRegex=faked.test", "--runTestsByPath"];
    expect(await run("faked.test.cjs", header, command)).toContain("1 passed");
  });

  it("are ignored under Vitest", async () => {
    const header = `const load = (name) => import(name), runner = vi;
      const timers = ["Timeout", "Interval", "Immediate"].flatMap((it) => ["set" + it, "clear" + it]);
      const toFake = [...timers, "queueMicrotask", "performance", "hrtime", "Date"];
      const fake = () => vi.useFakeTimers({ now: 0, toFake });`;
    expect(await run("faked.test.mjs", header, vitestCommand)).toContain("1 passed");
  });

  it.each([
    { toFake: ["Date", "setTimeout", "clearTimeout", "setInterval", "clearInterval"] },
    // This also replaces performance.now on the real object.
    { toNotFake: ["nextTick"] },
  ])("are ignored with Sinon: %j", async (config) => {
    const fakeTimers = createRequire(import.meta.url).resolve("@sinonjs/fake-timers");
    const fake = `clock = require(${JSON.stringify(fakeTimers)}).install(${JSON.stringify(config)});`;
    const program = `let clock; ${when === "before" ? fake : ""}
      const { Clerk, startNode } = require("mprpc-raft"); ${when === "after" ? fake : ""}
      (async () => {
        const node = await startNode({ dataDir: "sinon-${when}-${Object.keys(config).join()}" });
        const lock = await node.clerk.lock("a", { ttlMs: 600_000 });
        const waiting = await new Clerk("127.0.0.1:1", { timeoutMs: 50 }).get("x").catch((error) => error);
        clock.tick(3_600_000);
        const { ok } = await node.clerk.transaction().holding(lock).put("x", "1").commit();
        const result = [waiting.code, ok, lock.signal.aborted].join();
        await node.close();
        clock.uninstall();
        console.log(result);
      })();`;
    const options = { cwd: dir, timeout: waitTimeoutMs };
    const { stdout } = await execute(process.execPath, ["--eval", program], options);
    expect(stdout).toMatch(/^(UNREACHABLE|TIMEOUT),true,false\n$/);
  });
});

describe("an embedded node", () => {
  const body = `
    const node = await startNode({ dataDir: "embedded" });
    await node.clerk.put("a", "1");
    const error = await startNode({ dataDir: "package.json/data" }).catch((thrown) => thrown);
    const result = [await node.clerk.get("a"), error instanceof StorageError].join();
    await node.close();`;
  const esm = `import { startNode, StorageError } from "mprpc-raft"; ${body} console.log(result);`;

  it("ignores the application's flags and environment, prints nothing, and lets it exit", async () => {
    const guard = 'if (!require("node:worker_threads").isMainThread) throw new Error("preloaded");';
    await writeFile(path.join(dir, "preload.cjs"), guard);
    const env = { NODE_OPTIONS: "--require ./preload.cjs", KV_HEARTBEAT_MS: "invalid" };
    const args = ["--require", "./preload.cjs", "--input-type=module", "--eval", esm];
    const output = await execute(process.execPath, args, { cwd: dir, env });
    expect(output).toEqual({ stdout: "1,true\n", stderr: "" });
  });

  it("works under Jest", async ({ skip }) => {
    skip(!hasTool("jest"));
    const text = `const { startNode, StorageError } = require("mprpc-raft");
      test("embeds", async () => { ${body} expect(result).toBe("1,true"); }, ${waitTimeoutMs});`;
    await writeFile(path.join(dir, "embed.test.cjs"), text);
    const { stderr } = await execute("jest", ["--testRegex=embed.test"], { cwd: dir });
    expect(stderr).toContain("1 passed");
  });

  it.each(["cjs", "esm"] as const)(
    "in a bundle (%s) works inlined, and as an external",
    async (format) => {
      const contents = `import { startNode, StorageError } from "mprpc-raft";
      (async () => { ${body} console.log(result); })();`;
      const outfile = path.join(dir, "out", format === "cjs" ? "app.cjs" : "app.mjs");
      const options = { stdin: { contents, resolveDir: dir }, outfile, format, bundle: true };
      const banner = format === "esm" ? requireBanner : {};
      await build({ ...options, banner, platform: "node", logLevel: "error" });
      expect((await execute(process.execPath, [outfile], { cwd: dir })).stdout).toBe("1,true\n");
      await build({ ...options, platform: "node", external: ["mprpc-raft"] });
      expect((await execute(process.execPath, [outfile], { cwd: dir })).stdout).toBe("1,true\n");
    },
  );
});

it("the server and the command line need no optional package", async () => {
  const [port] = await freePorts(1);
  await writeFile(path.join(dir, "nodes.conf"), `node0ip=127.0.0.1\nnode0port=${port}\n`);
  const server = path.join(dir, "node_modules/mprpc-raft/dist/kvserver/main.js");
  const running = spawn(process.execPath, [server, "-f", "nodes.conf", "-i", "0"], { cwd: dir });
  running.stdout.resume();
  await mprpc("kv", "put", "x", "1", "-f", "nodes.conf");
  const described = await mprpc("call", `127.0.0.1:${port}`, "describe", "kvServerRpc");
  expect(described.stdout).toContain("rpc PutAppend(");
  running.kill("SIGTERM");
  expect(await once(running, "exit")).toEqual([0, null]);
});

it("only the cert command needs the certificate packages, and reports them as missing", async () => {
  await expect(mprpc("cert", "init", "certs")).rejects.toMatchObject({
    code: 1,
    stderr:
      'mprpc-raft: this command needs @peculiar/x509 and reflect-metadata: run "npm install @peculiar/x509 reflect-metadata", with -g if mprpc-raft is installed globally\n',
  });
  expect((await mprpc("cert", "--help")).stdout).toContain("Usage: npx mprpc-raft cert");
});

describe.each([
  ["number", ""],
  ["bigint", "n"],
])("generated code with --int64 %s", (integer, suffix) => {
  it("passes tsc --strict, and runs", async () => {
    await rm(path.join(dir, "gen"), { recursive: true, force: true });
    await mprpc("gen", "--int64", integer, "--out", "gen", "demo.proto");
    await writeFile(path.join(dir, "main.ts"), sample(integer, suffix));
    const options = "--strict --target es2022 --module nodenext main.ts".split(" ");
    await execute(process.execPath, [compiler, ...options, "--skipLibCheck"], { cwd: dir });
    const { stdout } = await execute(process.execPath, ["main.js"], {
      cwd: dir,
      timeout: waitTimeoutMs,
    });
    const expected = suffix === "n" ? "a bigint" : "an integer";
    expect(stdout).toBe(
      `42 a 1 5 [ '7' ]\ndemo.Text.count: 0.5 is not ${expected} true\nr 2\nr 1\n`,
    );
  });
});

it("the generated declarations pass tsc without --skipLibCheck", async () => {
  await linkPackage("@types/node");
  const options = "--noEmit --strict --target es2022 --module nodenext --types node main.ts";
  const checked = execute(process.execPath, [compiler, ...options.split(" ")], { cwd: dir });
  await expect(checked).resolves.toMatchObject({ stdout: "" });
});

const naturalCode = `
  import { bytes, deleteKey, startNode, type Namespace, type Transaction } from "mprpc-raft";
  import { RateLimitStore } from "mprpc-raft/express-rate-limit";
  import { KeyvClerk } from "mprpc-raft/keyv";
  import "mprpc-raft/kvserver";
  import "mprpc-raft/raft";
  import { RpcError } from "mprpc-raft/rpc";
  import "mprpc-raft/testing";
  import { M } from "./gen/messages.js";

  interface User { role: "admin" | "guest" }
  const node = await startNode({ dataDir: "data", clerk: { timeoutMs: undefined }, settings: { adminPort: undefined } });
  const { clerk } = node.on("leader", (id) => id);
  const users: Namespace<User> = clerk.json<User>("user/");
  const steps: Transaction<User> = users.transaction();
  (await steps.read("a").otherwise((it) => { it.delete("a"); }).commit()).ok;
  (await steps.read("a").commit()).reads[0]?.value.role;
  const [plain, binary]: [Namespace, Namespace<Buffer>] = [clerk, clerk.withCodec(bytes)];
  (await plain.get("a"))?.toUpperCase();
  (await binary.get("a"))?.readUInt8();

  (await users.update("a", () => ({ role: "guest" }))).role;
  // @ts-expect-error
  (await users.update("a", (user) => (user ? { role: "admin" } : deleteKey))).role;
  await users.update("a", (user) => (user ? { role: "admin" } : deleteKey));
  await users.update("a", () => deleteKey);
  // @ts-expect-error
  (await users.update("a", (user) => user)).role;
  // @ts-expect-error
  await users.update("a", (user) => { user!.role = "admin"; });

  new KeyvClerk(clerk.namespace("app/"));
  new RateLimitStore(users, { prefix: "limit/" });
  new RpcError(2, "failed", { cause: 1 });
  M.create({ tags: [] as readonly string[] });`;

it.each([
  ["an unedited tsc --init", []],
  ["a target before ES2022", ["--target", "es2020", "--skipLibCheck", "false"]],
])("natural code compiles with %s", async (_, flags) => {
  await linkPackage("@types/node");
  const cwd = await mkdtemp(path.join(dir, "natural-"));
  await writeFile(
    path.join(cwd, "m.proto"),
    'syntax = "proto3"; message M { repeated string tags = 1; }',
  );
  await mprpc("gen", "--out", path.join(cwd, "gen"), path.join(cwd, "m.proto"));
  await writeFile(path.join(cwd, "main.mts"), naturalCode);
  await execute(process.execPath, [compiler, "--init"], { cwd });
  const checked = execute(process.execPath, [compiler, "--noEmit", ...flags], { cwd });
  await expect(checked).resolves.toMatchObject({ stdout: "" });
});

it.each([
  ["node16", "node16"],
  ["nodenext", "nodenext"],
  ["preserve", "bundler"],
])("ESM and CommonJS share the types with --module %s", async (module, resolution) => {
  const commonJs = `
    import { Clerk } from "mprpc-raft/clerk";
    export { KeyvClerk } from "mprpc-raft/keyv";
    export { RpcError } from "mprpc-raft/rpc";
    export const read = (clerk: Clerk): Promise<string | undefined> => clerk.get("a");
    // @ts-expect-error
    new Clerk(5);`;
  const esm = `
    import { startTestCluster } from "mprpc-raft/testing";
    import { read } from "./library.cjs";
    import { startNode } from "mprpc-raft";
    await read((await startTestCluster()).clerk());
    await read((await startNode({ dataDir: "data", settings: { adminPort: 9000 } })).clerk);
    // @ts-expect-error
    await startNode({ dataDir: "data", settings: { adminPort: "9000" } });`;
  await writeFile(path.join(dir, "library.cts"), commonJs);
  await writeFile(path.join(dir, "application.mts"), esm);
  const options = `--noEmit --strict --target es2022 --types node --module ${module} --moduleResolution ${resolution}`;
  const args = [compiler, ...options.split(" "), "application.mts"];
  await expect(execute(process.execPath, args, { cwd: dir })).resolves.toMatchObject({
    stdout: "",
  });
});

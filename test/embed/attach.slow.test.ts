/** Several processes with one data directory. */

import { once } from "node:events";
import { linkSync, readFileSync, renameSync, statSync, writeFileSync } from "node:fs";
import path from "node:path";
import { buffer } from "node:stream/consumers";
import { expect, onTestFinished, test } from "vitest";
import { startNode } from "../../embed/index.js";
import { connectToOwner, ownDirectory, readOwnerFile } from "../../embed/ownerFile.js";
import { silentLogger } from "../../lib/logger.js";
import { LocalNode } from "../../proto/index.js";
import { RpcProvider } from "../../rpc/rpcProvider.js";
import { waitTimeoutMs } from "../support/eventually.js";
import { freePorts } from "../support/freePorts.js";
import { root } from "../support/processCluster.js";
import { execute } from "../support/subprocess.js";
import { tempDir } from "../support/tempDir.js";
import { planInstances, runProgram, secret, start, startProcess } from "./instances.js";

test.each(["SIGTERM", "SIGKILL"] as const)(
  "writes, watches and locks carry on exactly once after the owner's %s",
  async (signal) => {
    // Too long for the address of a socket.
    const dataDir = path.join(tempDir(), "long".repeat(30));
    const owner = await startProcess({ dataDir });
    const node = await start({ dataDir, settings: { snapshotLogBytes: 10_000 } });
    await node.ready();
    expect(node).toMatchObject({ role: "attached", id: 0, leader: 0, hasQuorum: true });
    expect((await node.status())[0]!.status!.processId).toBe(owner.child.pid);
    const lock = await node.clerk.lock("job", { ttlMs: 120_000 });
    const events = node.clerk.watch("count");
    await events.ready();
    const takeover = once(node, "role");
    const results: number[] = [];
    const write = async (): Promise<void> => {
      while (results.length < 100 || node.role !== "owner")
        if (results.push(await node.clerk.add("count", 1)) === 50) owner.child.kill(signal);
    };
    await Promise.all(Array.from({ length: 8 }, write));
    expect(await takeover).toEqual(["owner"]);
    const expected = results.map((_, at) => at + 1);
    expect(results.toSorted((a, b) => a - b)).toEqual(expected);
    const seen: number[] = [];
    for await (const event of events)
      if (event.type === "put" && seen.push(Number(event.value)) === expected.length) break;
    expect(seen).toEqual(expected);
    expect(lock.signal.aborted).toBe(false);
    expect(await (await start({ dataDir })).clerk.tryLock("job")).toBeFalsy();
  },
);

test("an owner that closes leaves a snapshot, so that the takeover need not replay its log", async () => {
  const dataDir = tempDir();
  const owner = await startProcess({ dataDir });
  const node = await start({ dataDir });
  const getStatus = async () => (await node.status())[0]!.status!;
  await Promise.all(
    Array.from({ length: 2_000 }, (_, n) => node.clerk.put(`${n}`, "x".repeat(1_000))),
  );
  const { snapshotIndex, lastApplied } = await getStatus();
  expect(snapshotIndex).toBe(0);

  owner.child.kill("SIGTERM");
  let count = 0;
  while (node.role !== "owner") expect(await node.clerk.add("count", 1)).toBe(++count);
  expect(await node.clerk.count()).toBe(2_001);
  expect((await getStatus()).snapshotIndex).toBeGreaterThanOrEqual(lastApplied);
});

test("processes that start together and exit one by one count every write", async () => {
  const [options] = await planInstances(1);
  const processes = [1, 2, 3, 4, 5].map((nth) =>
    runProgram(`
      const node = await startNode(${JSON.stringify({ ...options, clerk: { timeoutMs: waitTimeoutMs } })});
      await node.clerk.add("started", 1);
      // The owner always leaves first.
      let count = 0;
      for (; node.role !== "owner" || (await node.clerk.get("started")) !== "5"; count++) {
        await node.clerk.add("count", 1);
        await new Promise((resolve) => setTimeout(resolve, 10));
      }
      console.log(count);
      ${nth % 2 === 0 ? "await node.close()" : "process.exit()"};`),
  );
  const results = await Promise.all(processes.map((it) => it.result()));
  for (const result of results) expect(result).toMatchObject({ code: 0, err: "" });
  const total = results.reduce((sum, { out }) => sum + Number(out), 0);
  expect(await (await start(options!)).clerk.get("count")).toBe(String(total));
});

test("an owner that hangs is named in every error, and keeps the node", async () => {
  const dataDir = tempDir();
  const owner = await startProcess({ dataDir });
  const [unused, node] = [await start({ dataDir }), await start({ dataDir })];
  await node.clerk.put("x", "1");
  await node.ready();
  const lost = once(node, "quorumLost");
  owner.child.kill("SIGSTOP");
  onTestFinished(() => void owner.child.kill("SIGCONT"));
  const name = `process ${owner.child.pid}`;
  const late = runProgram(`console.log((await startNode(${JSON.stringify({ dataDir })})).role)`);
  expect(await late.result()).toEqual({ code: 1, out: "", err: expect.stringContaining(name) });
  const soon = { timeoutMs: 500 };
  for (const { clerk } of [node, unused]) {
    await expect(clerk.get("x", soon)).rejects.toThrow(name);
    await expect(clerk.put("y", "1", soon)).rejects.toThrow(name);
    await expect(clerk.tryLock("job", soon)).rejects.toThrow(name);
  }
  await expect(node.status()).rejects.toThrow(name);
  await lost;
  owner.child.kill("SIGCONT");
  await once(node, "quorumRestored");
  expect(await node.clerk.get("x")).toBe("1");
  expect(node.role).toBe("attached");
});

test("another address or an invalid option is an error; other options apply from the takeover on", async () => {
  const [[options], [other]] = [await planInstances(1), await planInstances(1)];
  const { dataDir } = options!;
  const owner = await startProcess({ ...options!, settings: { maxDataBytes: 2 ** 26 } });
  await expect(startNode({ ...other!, dataDir })).rejects.toThrow(`has ${options!.address}`);
  await expect(startNode({ dataDir })).rejects.toThrow(/^address: is missing/);
  await expect(startNode({ ...options!, settings: { heartbeatMs: 0 } })).rejects.toThrow(
    "heartbeatMs",
  );
  await expect(startNode({ ...options!, secret: "short" })).rejects.toThrow("secret");
  const [adminPort] = await freePorts(1);
  const node = await start({ ...options!, secret: secret.repeat(2), settings: { adminPort } });
  await node.clerk.put("x", "1");
  await expect(fetch(`http://127.0.0.1:${adminPort}/livez`)).rejects.toThrow("fetch failed");
  owner.child.kill("SIGKILL");
  await once(node, "role");
  expect((await fetch(`http://127.0.0.1:${adminPort}/livez`)).ok).toBe(true);
});

test("an owner with another protocol version is an error", async () => {
  const dataDir = tempDir();
  const provider = new RpcProvider();
  provider.notifyService(
    new (class extends LocalNode {
      override Describe() {
        return { protocol_version: 99, proof: "proof" };
      }
      override async *Watch() {
        yield { is_open: true };
      }
    })(),
  );
  await ownDirectory({ dataDir }, "proof", (socket) => provider.accept(socket), silentLogger);
  await expect(startNode({ dataDir })).rejects.toThrow("protocol version 99");
});

test("only a connection with the token reaches the node", async () => {
  const dataDir = tempDir();
  await ownDirectory({ dataDir }, "proof", (socket) => socket.end("accepted"), silentLogger);
  const owner = readOwnerFile(dataDir);
  expect(String(await buffer(connectToOwner(dataDir, owner)))).toBe("accepted");
  expect(await buffer(connectToOwner(dataDir, { ...owner, token: "0".repeat(64) }))).toHaveLength(
    0,
  );
});

test("attaching requires the token, which only the owner's user can read", async () => {
  const dataDir = tempDir();
  await startProcess({ dataDir });
  const file = path.join(dataDir, "owner");
  expect(statSync(file).mode & 0o777).toBe(0o600);
  const forged = { ...readOwnerFile(dataDir), token: "0".repeat(64) };
  expect(await buffer(connectToOwner(dataDir, forged))).toHaveLength(0);
  // The owner would stop if its own file changed.
  const other = tempDir();
  linkSync(path.join(dataDir, forged.socketName), path.join(other, forged.socketName));
  writeFileSync(path.join(other, "owner"), JSON.stringify(forged));
  await expect(startNode({ dataDir: other })).rejects.toMatchObject({ code: "LOCKED" });
});

test.each(["owner", "attached", "client"])(
  "hot reloads in the role %s leak nothing",
  async (role) => {
    const [member] = await planInstances(1);
    if (role !== "owner") await startProcess(member!);
    const options =
      role === "client" ? { ...member, address: "other:1", dataDir: tempDir() } : member;
    const { out, err } = await runProgram(
      `import { readdirSync } from "node:fs";
    const references = [];
    async function reload() {
      const node = await startNode(${JSON.stringify(options)});
      node.on("error", console.error);
      references.push(new WeakRef(node), new WeakRef(node.clerk));
      await node.clerk.add("count", 1);
      return node.role;
    }
    console.log(await reload());
    const before = readdirSync("/dev/fd").length;
    for (let count = 0; count < 40; count++) await reload();
    do await new Promise((resolve) => setTimeout(resolve, 100)), gc();
    while (references.filter((it) => it.deref()).length > 6 || readdirSync("/dev/fd").length > before + 5);
    process.exit();`,
      "--expose-gc",
    ).result();
    expect({ out, err }).toEqual({ out: `${role}\n`, err: "" });
  },
);

test("the commands accept a directory in place of an address", async () => {
  const dataDir = tempDir();
  const cli = async (...args: string[]): Promise<string> =>
    (await execute(process.execPath, [path.join(root, "dist/cli/main.js"), ...args, "-f", dataDir]))
      .stdout;
  await expect(cli("status")).rejects.toThrow("no embedded node is running");
  const node = await start({ dataDir });
  await cli("kv", "put", "greeting", "hello");
  expect(await node.clerk.get("greeting")).toBe("hello");
  expect(await cli("status")).toContain("leader");
  expect(await cli("member", "list")).toContain("voter");
  expect(
    await cli("doctor", "--json").catch((error: { stdout: string }) => error.stdout),
  ).toContain("findings");
  const backup = path.join(tempDir(), "backup");
  await cli("backup", backup);
  expect(readFileSync(backup).includes("hello")).toBe(true);
  await cli("user", "set", "root", "--admin", "--token", path.join(tempDir(), "token"));
  expect(await cli("user", "list")).toContain("root");
});

test("commands that call every member find them through a directory", async () => {
  const plans = await planInstances(3);
  const nodes = await Promise.all(plans.map(start));
  await Promise.all(nodes.map((node) => node.on("error", () => {}).ready()));
  const cli = async (...args: string[]): Promise<string> => {
    const script = path.join(root, "dist/cli/main.js");
    const { stdout, stderr } = await execute(process.execPath, [
      script,
      ...args,
      "-f",
      plans[0]!.dataDir,
    ]);
    return stdout + stderr;
  };
  expect(await cli("backup", path.join(tempDir(), "backup"), "--node", "2")).toContain("node 2");
  const removal = await cli("member", "remove", "0", "--yes");
  expect(removal).toContain("secret");
  expect(removal).not.toContain("not confirmed");
});

test("a node whose directory was deleted is not used again", async () => {
  const dataDir = path.join(tempDir(), "data");
  const old = await startNode({ dataDir });
  await old.on("error", () => {}).clerk.put("x", "1");
  onTestFinished(() => old.close().catch(() => {}));
  renameSync(dataDir, `${dataDir}.old`);
  expect(await (await start({ dataDir })).clerk.get("x")).toBeUndefined();
});

import { mkdir } from "node:fs/promises";
import path from "node:path";
import { Etcd3 } from "etcd3";
import { expect, onTestFinished, test, vi } from "vitest";
import { Clerk } from "../../../clerk/index.js";
import { command as restore } from "../../../cli/restore.js";
import { KVDescriptor, WatchDescriptor } from "../../../kvserver/api/etcd/gen/services.js";
import { nodeFs } from "../../../lib/files/nodeFs.js";
import { KeyValueMethods } from "../../../proto/index.js";
import { OperationKind, Outcome, type KvEntry } from "../../../proto/keyValue.js";
import { keepAliveMethod, watchMethod } from "../../../proto/keyValueCodecs.js";
import { callServerStream } from "../../../rpc/messageStream.js";
import { Caller } from "../../kvserver/api/etcd/caller.js";
import { latin1Bytes } from "../../support/bytes.js";
import { closeAfterTest, startNodes } from "../../support/fixtures.js";
import type { InProcessCluster } from "../../support/inProcessCluster.js";
import { runInTerminal } from "../../support/terminal.js";
import { run } from "./support.js";

/** Returns the cluster's history ID. */
async function historyOf(cluster: InProcessCluster): Promise<Uint8Array> {
  const watch = callServerStream(cluster.channel(0), watchMethod, {
    ranges: [{ key: latin1Bytes("a") }],
  });
  for await (const { history } of watch) return history;
  throw new Error("the watch closed");
}

async function entryOf(cluster: InProcessCluster, key: string): Promise<KvEntry> {
  return (await cluster.read({ reads: [{ key: latin1Bytes(key) }] })).results[0]!.entries[0]!;
}

/** Stops a single-node cluster and restores its data. Returns the new parent of the data directory. */
async function restoreFrom(old: InProcessCluster): Promise<string> {
  await old.stopAll();
  const backup = path.join(old.dataDir, "backup");
  const dataDir = path.join(old.dataDir, "restored");
  const argv = ["export", path.join(old.dataDir, "node0"), backup, "--through-log"];
  expect(await run(null, argv, { fs: nodeFs })).toMatchObject({ code: 0 });
  const restored = await runInTerminal(restore, [
    backup,
    "-f",
    old.nodesFile,
    "--data-dir",
    dataDir,
  ]);
  expect(restored).toMatchObject({ code: 0, err: "" });
  return dataDir;
}

test("a key's TTL keeps running in a backup", async () => {
  const old = await startNodes(1);
  await old.clerk().put("due", "", { ttlMs: 3_600_000 });
  await old.clerk().put("later", "", { ttlMs: 3 * 3_600_000 });
  await old.stopAll();
  const { now } = Date;
  const clock = vi.spyOn(Date, "now").mockImplementation(() => now() + 3_600_000);
  onTestFinished(() => clock.mockRestore());
  const restored = await startNodes(1, {}, { dataDir: await restoreFrom(old) });
  expect(await restored.clerk().getMany(["due", "later"])).toEqual([undefined, ""]);
});

test("a restored cluster keeps its versions, leases and sessions, and gets a new history id", async () => {
  const old = await startNodes(1);
  const lease = latin1Bytes("lease");
  const hourMs = 3_600_000;
  await old.write({ operations: [{ kind: OperationKind.grant, lease, ttlMs: hourMs }] });
  for (const value of ["1", "2"])
    await old.write({
      operations: [{ key: latin1Bytes("a"), value: latin1Bytes(value), ttlMs: hourMs }],
    });
  const clientId = latin1Bytes("client");
  await old.call(KeyValueMethods.OpenSession, { client_id: clientId });
  const count = { kind: OperationKind.add, key: latin1Bytes("count"), number: 1 };
  const add = { clientId, requestId: 1, firstUnfinished: 1, operations: [count] };
  const added = await old.write(add);
  const { revision } = await old.write({ operations: [{ key: latin1Bytes("b"), lease }] });
  const [before, history] = [await entryOf(old, "a"), await historyOf(old)];

  const restored = await startNodes(1, {}, { dataDir: await restoreFrom(old) });
  const [a, b] = [await entryOf(restored, "a"), await entryOf(restored, "b")];
  expect({ ...a, ttlMs: 0 }).toEqual({ ...before, ttlMs: 0 });
  expect(a.ttlMs).toBeGreaterThan(hourMs / 2);
  expect(a.ttlMs).toBeLessThanOrEqual(hourMs);
  expect(Buffer.from(b.lease)).toEqual(lease);
  const renewed = await restored.call(keepAliveMethod, { leases: [lease] });
  expect(renewed.ttlMs).toEqual([hourMs]);
  expect(await restored.write(add)).toEqual(added);
  expect(await entryOf(restored, "count")).toMatchObject({ version: 1 });
  await restored.write({ operations: [{ kind: OperationKind.revoke, lease }] });
  expect(await entryOf(restored, "b")).toBeUndefined();
  expect(
    (await restored.write({ operations: [{ key: latin1Bytes("c") }] })).revision,
  ).toBeGreaterThan(revision + 1e9);
  expect(await restored.read({ revision })).toMatchObject({ outcome: Outcome.compacted });
  expect(await historyOf(restored)).not.toEqual(history);
});

test("a running Clerk follows a restore, but not a node that has lost its data", async () => {
  const cluster = await startNodes(1);
  const restartIn = async (dataDir: string): Promise<void> => {
    await mkdir(dataDir, { recursive: true });
    await cluster.startIn(dataDir, 0);
  };
  const clerk = cluster.clerk();
  const lock = await clerk.lock("l", { ttlMs: 3_600_000 });
  await clerk.put("a", "1");
  const events = clerk.watch("a", { initial: true });
  await events.next();
  const reset = events.next();

  await restartIn(await restoreFrom(cluster));
  expect((await reset).value).toMatchObject({ type: "reset", entries: [{ key: "a" }] });
  expect(lock.signal.reason).toMatchObject({ code: "LEASE_EXPIRED" });
  expect((await clerk.lock("l")).token).toBeGreaterThan(lock.token);
  const { clusterId } = await clerk.members.list();

  const failure = events.next().catch((error: unknown) => error);
  await cluster.stop(0);
  await restartIn(path.join(cluster.dataDir, "empty"));
  expect(await failure).toMatchObject({ code: "WRONG_CLUSTER" });
  await expect(clerk.put("a", "2")).rejects.toThrow(`the unrelated cluster ${clusterId}`);
  expect(await cluster.get("a")).toBeUndefined();
});

async function getClusterId(cluster: InProcessCluster): Promise<bigint> {
  const client = closeAfterTest(new Etcd3({ hosts: cluster.etcdAddresses[0]! }));
  return BigInt((await client.put("a").value("1")).header.cluster_id);
}

test("etcd clients see a new cluster ID after a restore", async () => {
  const old = await startNodes(1, {}, { etcd: true });
  const before = await getClusterId(old);
  const restored = await startNodes(1, {}, { etcd: true, dataDir: await restoreFrom(old) });
  expect(await getClusterId(restored)).not.toBe(before);
});

test("revisions are exact on both ports after a restore in 2097", async () => {
  const old = await startNodes(1);
  await old.write({ operations: [{ key: latin1Bytes("a") }] });
  const clock = vi.spyOn(Date, "now").mockReturnValue(Date.UTC(2097, 0, 1) + 1);
  const dataDir = await restoreFrom(old).finally(() => clock.mockRestore());
  const first = 250 * (Date.UTC(2097, 0, 1) + 1 - Date.UTC(2026, 0, 1));
  const cluster = await startNodes(1, {}, { etcd: true, dataDir });

  const clientId = latin1Bytes("client");
  await cluster.call(KeyValueMethods.OpenSession, { client_id: clientId });
  const put = { clientId, requestId: 1, operations: [{ key: latin1Bytes("b") }] };
  expect(await cluster.write(put)).toMatchObject({ revision: first + 1 });
  expect(await cluster.write(put)).toMatchObject({ revision: first + 1 });

  const etcd = closeAfterTest(new Caller(cluster.etcdAddresses[0]!));
  expect(await etcd.call(KVDescriptor, "Put", { key: latin1Bytes("b") })).toMatchObject({
    reply: { header: { revision: first + 2 } },
  });
  const kv = { create_revision: first + 1, mod_revision: first + 2 };
  expect(await etcd.call(KVDescriptor, "Range", { key: latin1Bytes("b") })).toMatchObject({
    reply: { kvs: [kv] },
  });
  const watch = etcd.stream(WatchDescriptor, "Watch");
  watch.send({ create_request: { key: latin1Bytes("b"), start_revision: BigInt(first + 2) } });
  expect(await watch.next()).toMatchObject({ created: true });
  expect(await watch.next()).toMatchObject({ events: [{ kv }] });

  const clerk = closeAfterTest(new Clerk(cluster.nodes));
  expect(
    await clerk
      .transaction()
      .check("b", first + 2)
      .put("b", "1")
      .commit(),
  ).toMatchObject({ ok: true, revision: first + 3 });
  for await (const event of clerk.watch("b", { fromRevision: first + 3 })) {
    expect(event).toMatchObject({ type: "put", revision: first + 3 });
    break;
  }
  expect((await clerk.lock("job")).token).toBe(first + 4);
});

import { writeFile } from "node:fs/promises";
import path from "node:path";
import { expect, test } from "vitest";
import { formatConfigFile } from "../../../config/index.js";
import { kvServerRpcMethods } from "../../../proto/index.js";
import { OperationKind, Outcome, promisedMs, type KvEntry } from "../../../proto/keyValue.js";
import { keepAliveMethod, watchMethod } from "../../../proto/keyValueCodecs.js";
import { nodeFs } from "../../../raft/persister/disk/nodeFs.js";
import { callServerStream } from "../../../rpc/client/messageStream.js";
import { bytes, run } from "./support.js";
import { startNodes } from "../../support/fixtures.js";
import type { InProcessCluster } from "../../support/inProcessCluster.js";

/** Returns the cluster's history ID. */
async function historyOf(cluster: InProcessCluster): Promise<Uint8Array> {
  const watch = callServerStream(cluster.channel(0), watchMethod, {
    ranges: [{ key: bytes("a") }],
  });
  for await (const { history } of watch) return history;
  throw new Error("the watch closed");
}

async function entryOf(cluster: InProcessCluster, key: string): Promise<KvEntry> {
  return (await cluster.read({ reads: [{ key: bytes(key) }] })).results[0]!.entries[0]!;
}

test("a restored cluster keeps its versions, leases and sessions, and gets a new history id", async () => {
  const old = await startNodes(1);
  const lease = bytes("lease");
  const hourMs = 3_600_000;
  await old.write({ operations: [{ kind: OperationKind.grant, lease, ttlMs: hourMs }] });
  for (const value of ["1", "2"])
    await old.write({ operations: [{ key: bytes("a"), value: bytes(value), ttlMs: hourMs }] });
  const clientId = bytes("client");
  await old.call(kvServerRpcMethods.OpenSession, { ClientId: clientId });
  const count = { kind: OperationKind.add, key: bytes("count"), number: 1 };
  const add = { clientId, requestId: 1, firstUnfinished: 1, operations: [count] };
  const added = await old.write(add);
  const { revision } = await old.write({ operations: [{ key: bytes("b"), lease }] });
  const [before, history] = [await entryOf(old, "a"), await historyOf(old)];
  await old.stopAll();

  const [backup, configFile] = ["backup", "nodes.conf"].map((name) => path.join(old.dataDir, name));
  const from = path.join(old.dataDir, "node0");
  const dataDir = path.join(old.dataDir, "restored");
  await writeFile(configFile!, formatConfigFile([{ host: "127.0.0.1", port: 1 }]));
  for (const argv of [
    ["export", from, backup!, "--through-log"],
    ["import", backup!, "-f", configFile!, "--data-dir", dataDir],
  ])
    expect(await run(null, argv, { fs: nodeFs })).toMatchObject({ code: 0 });

  const restored = await startNodes(1, {}, { dataDir });
  const [a, b] = [await entryOf(restored, "a"), await entryOf(restored, "b")];
  expect({ ...a, ttlMs: 0 }).toEqual({ ...before, ttlMs: 0 });
  expect(a.ttlMs).toBeGreaterThan(hourMs / 2);
  expect(a.ttlMs).toBeLessThanOrEqual(hourMs);
  expect(Buffer.from(b.lease)).toEqual(lease);
  const renewed = await restored.call(keepAliveMethod, { leases: [lease] });
  expect(renewed.ttlMs).toEqual([promisedMs(hourMs)]);
  expect(await restored.write(add)).toEqual(added);
  expect(await entryOf(restored, "count")).toMatchObject({ version: 1 });
  await restored.write({ operations: [{ kind: OperationKind.revoke, lease }] });
  expect(await entryOf(restored, "b")).toBeUndefined();
  expect((await restored.write({ operations: [{ key: bytes("c") }] })).revision).toBeGreaterThan(
    revision + 1e9,
  );
  expect(await restored.read({ revision })).toMatchObject({ outcome: Outcome.compacted });
  expect(await historyOf(restored)).not.toEqual(history);
});

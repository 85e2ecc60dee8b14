/** The order of writes, and batches of writes and gets, on real nodes. */

import { AsyncLocalStorage } from "node:async_hooks";
import { randomBytes } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { expect, test } from "vitest";
import type { Clerk, ClerkError } from "../../../clerk/index.js";
import { KeyValueMethods } from "../../../proto/index.js";
import { OperationKind, Outcome } from "../../../proto/keyValue.js";
import { writeBatchMethod } from "../../../proto/keyValueCodecs.js";
import { RpcStatus } from "../../../rpc/status.js";
import { start, startProcess } from "../../embed/instances.js";
import { addUser, startSecured } from "../../support/access.js";
import { bytes } from "../../support/bytes.js";
import { eventually } from "../../support/eventually.js";
import { closeAfterTest, startNodes } from "../../support/fixtures.js";
import { text } from "../../support/inProcessCluster.js";
import { tempDir } from "../../support/tempDir.js";

const times = <T>(length: number, create: (at: number) => T): T[] =>
  Array.from({ length }, (_, at) => create(at));

/** Calls every single-request write method without awaiting it, until `fault` is over. Each call changes one key. */
async function expectOrder(clerk: Clerk, fault: () => Promise<unknown>): Promise<void> {
  const watch = clerk.watchRange({ prefix: "" });
  await watch.ready();
  const calls: Promise<unknown>[] = [];
  const expected: string[] = [];
  const writeRound = (): void => {
    const keys = clerk.namespace(`${calls.length}/`);
    for (const name of "abacdefbc") expected.push(`${calls.length}/${name}`);
    calls.push(
      keys.put("a", "1"),
      keys.putIfAbsent("b", "1"),
      keys.touch("a", 3_600_000),
      keys.append("c", "1"),
      keys.add("d", 1),
      keys.json("").put("e", {}),
      keys.transaction().put("f", "1").read("f").commit(),
      keys.delete("b"),
      keys.deleteRange({ prefix: "c" }),
    );
  };
  writeRound();
  const isOver = fault().then(() => true);
  do writeRound();
  while (calls.length < 2_000 && !(await Promise.race([isOver, sleep(2)])));
  await isOver;
  writeRound();
  await Promise.all(calls);
  await clerk.put("end", "");
  const seen: string[] = [];
  for await (const event of watch) {
    if (event.type !== "put" && event.type !== "delete") continue;
    if (event.key === "end") break;
    seen.push(event.key);
  }
  expect(seen).toEqual(expected);
}

test.each(["changeLeader", "stop", "crash"] as const)("writes stay in order: %s", async (fault) => {
  const cluster = await startNodes(3);
  const leader = await cluster.leader();
  await expectOrder(cluster.clerk(), async () => {
    await cluster[fault](leader);
    expect(await cluster.leader()).not.toBe(leader);
  });
});

test("writes stay in order when an attached node takes over", async () => {
  const dataDir = tempDir();
  const owner = await startProcess({ dataDir });
  const node = await start({ dataDir });
  expect(node.role).toBe("attached");
  const takeover = new Promise((resolve) => node.once("role", resolve));
  await expectOrder(node.clerk, () => {
    owner.child.kill("SIGKILL");
    return takeover;
  });
  expect(node.role).toBe("owner");
});

test("calls share a log entry, but have their own revision and async context, and count as load", async () => {
  const cluster = await startNodes(1);
  const { server, raft } = cluster.node(0);
  const clerk = cluster.clerk();
  const { revision } = await clerk.put("first", "");
  const before = server.lastApplied;
  const storage = new AsyncLocalStorage<number>();
  const call = async (at: number) => {
    const written = await clerk.put(`${at}`, `${at}`);
    return [written.revision - revision, await clerk.get(`${at}`), storage.getStore()];
  };
  const results = await Promise.all(times(100, (at) => storage.run(at, call, at)));
  expect(results).toEqual(times(100, (at) => [at + 1, `${at}`, at]));
  // The first write is sent alone, and the node may log entries of its own.
  expect(server.lastApplied - before).toBeLessThan(6);
  const { readCount, extraWriteCount = 0 } = server.getActivity();
  expect(readCount).toBeGreaterThanOrEqual(100);
  expect(raft.proposalLatency.commandCount + extraWriteCount).toBeGreaterThan(100);
});

/** Makes one call amid others, which must succeed. Resolves to their results. */
async function surround<T>(neighbor: () => Promise<T>, call: () => Promise<unknown>, code: string) {
  const before = times(3, neighbor);
  const failure = call().catch((error: ClerkError) => error);
  const results = await Promise.all([...before, ...times(3, neighbor)]);
  expect(await failure).toMatchObject({ code, mayHaveHappened: false });
  return results;
}

test("a rejected write or get does not affect its neighbors", async () => {
  const cluster = closeAfterTest(await startSecured(1, { maxKeysPerRequest: 1_000 }));
  await addUser(cluster, "ada", [{ prefix: bytes("own/"), read: true, write: true }]);
  const clerk = cluster.clerkAs("ada");
  await Promise.all(times(1_100, (at) => clerk.put(`own/many/${at}`, "text")));
  const longKey = "own/".padEnd(100_000, "k");
  const writes = {
    PERMISSION_DENIED: () => clerk.put("foreign", ""),
    INVALID_ARGUMENT: () => clerk.put(longKey, ""),
    TOO_LARGE: () => clerk.put("own/large", new Uint8Array(20_000_000)),
    NOT_A_NUMBER: () => clerk.add("own/many/0", 1),
    TOO_MANY_KEYS: () => clerk.deleteRange({ prefix: "own/many/" }),
  };
  for (const [code, call] of Object.entries(writes))
    expect(await surround(() => clerk.add(`own/${code}`, 1), call, code)).toEqual([
      1, 2, 3, 4, 5, 6,
    ]);
  const get = () => clerk.get("own/many/0");
  for (const [code, key] of Object.entries({
    PERMISSION_DENIED: "foreign",
    INVALID_ARGUMENT: longKey,
  }))
    expect(await surround(get, () => clerk.get(key), code)).toEqual(times(6, () => "text"));
});

test("a put into a full store does not block the deletes around it", async () => {
  const clerk = (await startNodes(1, { maxDataBytes: 10_000 })).clerk();
  await Promise.all(times(6, (at) => clerk.put(`${at}`, "")));
  await clerk.put("large", new Uint8Array(500_000));
  let next = 0;
  await surround(
    () => clerk.delete(`${next++}`),
    () => clerk.put("x", "1"),
    "STORE_FULL",
  );
  expect(await clerk.count()).toBe(1);
});

test("results that don't fit in one reply reach every caller", async () => {
  const clerk = (await startNodes(1)).clerk();
  const large = "v".repeat(1_000_000);
  await clerk.put("large", large);
  const write = () => clerk.transaction().add("count", 1).read("count").read("large").commit();
  const written = await Promise.all(times(20, write));
  expect(written).toMatchObject(
    times(20, (at) => ({ reads: [{ value: `${at + 1}` }, { value: large }] })),
  );
  const values = await Promise.all(times(20, () => clerk.get("large")));
  expect(values.every((value) => value === large)).toBe(true);
});

test.each([1, 1_000])(
  "an import with %i small puts per write leads to a snapshot",
  async (puts) => {
    const cluster = await startNodes(1, { snapshotLogBytes: 2_000_000 });
    const clerk = cluster.clerk();
    const write = (at: number) => {
      const transaction = clerk.transaction();
      for (let i = 0; i < puts; i++) transaction.put(`${at}/${i}`, new Uint8Array(400));
      return transaction.commit();
    };
    expect((await cluster.status()).snapshotIndex).toBe(0);
    await Promise.all(times(8_000 / puts, write));
    await eventually("a snapshot", async () => (await cluster.status()).snapshotIndex > 0);
  },
);

async function startSession() {
  const cluster = await startNodes(1);
  const clientId = randomBytes(16);
  await cluster.call(KeyValueMethods.OpenSession, { client_id: clientId });
  const key = bytes("count");
  const operations = [
    { kind: OperationKind.add, key, number: 1 },
    { kind: OperationKind.read, read: { key } },
  ];
  const add = (requestId: number) => ({ clientId, requestId, firstUnfinished: 1, operations });
  return { cluster, add };
}

test("a retried batch returns its original results, and a skipped write is never applied", async () => {
  const { cluster, add } = await startSession();
  const send = async (...ids: number[]) => {
    const { replies } = await cluster.call(writeBatchMethod, { writes: ids.map(add) });
    return replies.map(({ outcome, results }) =>
      outcome === Outcome.ok ? text(results.at(-1)!.entries[0]!.value) : outcome,
    );
  };
  expect(await send(1, 3)).toEqual(["1", "2"]);
  expect(await send(1, 2, 3, 4)).toEqual(["1", Outcome.sessionExpired, "2", "3"]);
  expect(await cluster.get("count")).toBe("3");
});

test("a malformed batch is rejected as a whole", async () => {
  const { cluster, add } = await startSession();
  for (const writes of [
    [],
    [add(2), add(1)],
    [add(1), add(1)],
    [{ ...add(1), firstUnfinished: 0 }],
    [{ ...add(1), firstUnfinished: 2 }],
    [add(1), { ...add(2), firstUnfinished: 2 }],
    [add(1), { ...add(2), clientId: randomBytes(16) }],
    times(1_025, (at) => add(at + 1)),
    times(2, (at) => ({ ...add(at + 1), compares: times(4_096, () => ({ key: bytes("x") })) })),
  ])
    await expect(cluster.call(writeBatchMethod, { writes })).rejects.toMatchObject({
      status: RpcStatus.INVALID_ARGUMENT,
    });
  expect(await cluster.get("count")).toBeUndefined();
});

/** Requests that run in several steps, or reach a limit, through the `Store` of a single node. */

import { afterEach, describe, expect, test, vi } from "vitest";
import { PendingRequests } from "../../../cluster/replica/pendingRequests.js";
import type { KvOptions } from "../../../kvserver/options.js";
import { restoreState } from "../../../kvserver/state/stateRestore.js";
import type { EncodedReply } from "../../../kvserver/watch/events.js";
import { KiB, MiB, noBytes } from "../../../lib/bytes.js";
import { Scheduler, urgent, type Job } from "../../../lib/scheduler.js";
import { OperationKind, Outcome, prefixRange, SortBy } from "../../../proto/keyValue.js";
import type { CallOrigin } from "../../../rpc/mprpcController.js";
import { bytes } from "../../support/bytes.js";
import { eventually, waitTimeoutMs } from "../../support/eventually.js";
import { bufferBytesInUse } from "../../support/memory.js";
import { getErr } from "../testServer.js";
import { connection, SecuredServer } from "./securedServer.js";
import { StoreClient } from "./storeClient.js";

const { read, delete: remove, grant, revoke } = OperationKind;
const keyCount = 1000;
const all = prefixRange(bytes("k"));
const lease = bytes("lease");
const marker = { key: bytes("marker"), value: bytes("x") };

let node: SecuredServer;
let client: StoreClient;
/** The revision that created the keys. */
let created: number;

const connect = (user = "", origin: Partial<CallOrigin> = {}): StoreClient =>
  new StoreClient(node.server.kvServer.store, user, origin);
const getData = () => node.server.kvServer.machine.data;

async function start(options: Partial<KvOptions> = {}): Promise<void> {
  node = await SecuredServer.start({ requestTimeoutMs: waitTimeoutMs, ...options });
  client = connect();
  await client.txn({ operations: [{ kind: grant, lease, ttlMs: 600_000 }] });
  const puts = Array.from({ length: keyCount }, (_, i) => ({ key: bytes(`k${i}`), lease }));
  created = (await client.txn({ operations: puts })).revision;
}

afterEach(async () => {
  resume();
  vi.restoreAllMocks();
  await node.stop();
});

let isPaused = false;
const resume = (): void => void (isPaused = false);

/** Resolves once a job of the given kind has paused, after the first step at which `isDue` returns true. */
function pauseJob(kind: "apply" | "read", isDue: (steps: number) => boolean): Promise<void> {
  const { run } = Scheduler.prototype;
  const spy = vi.spyOn(Scheduler.prototype, "run");
  return new Promise((paused) => {
    function* pausing<Result>(job: Job<Result>): Job<Result> {
      for (let steps = 1; ; steps++) {
        const step = job.next();
        if (step.done === true) return step.value;
        if (isDue(steps)) break;
        yield;
      }
      spy.mockRestore();
      isPaused = true;
      paused();
      for (;;) {
        if (!isPaused) return yield* job;
        yield;
      }
    }
    spy.mockImplementation(function (this: Scheduler, job, owner, ...callbacks) {
      const isOfKind = (owner === urgent) === (kind === "apply");
      run.call(this, isOfKind ? pausing(job) : job, owner, ...callbacks);
    });
  });
}

/** Compacts all earlier revisions. */
async function compactHistory(): Promise<void> {
  await client.txn({ operations: [marker] });
  const { revision: number } = await client.txn({ operations: [marker] });
  await client.txn({ operations: [{ kind: OperationKind.compact, number }] });
}

function expectNoPins(): void {
  expect(getData().changesFloor).toBeGreaterThan(created);
  expect(getData().pinnedFloor).toBe(getData().changesFloor);
}

describe("a write that takes several steps", () => {
  test.each([
    ["a range delete", { kind: remove, ...all }],
    ["a revocation", { kind: revoke, lease }],
  ])("is invisible until it commits: %s", async (_name, operation) => {
    await start();
    const paused = pauseJob("apply", () => getData().size < keyCount);
    const write = client.txn({ operations: [marker, operation] });
    await paused;
    const { maintenance, store } = node.server.kvServer;
    const linearizable = client.range({ ...all, countOnly: true });
    const backup = maintenance.stateForBackup({ allowStale: true, shouldContinue: () => true });
    const stale = { stale: true };
    expect([await client.get("k0", stale), await client.get("marker", stale)]).toEqual([
      "",
      undefined,
    ]);
    const { revision, results } = await client.range({ ...all, withCount: true }, stale);
    expect([revision, results![0]!.count]).toEqual([created, keyCount]);
    expect(results![0]!.entries.filter((entry) => entry.lease.length > 0)).toHaveLength(keyCount);
    const count = { operations: [{ kind: read, read: { ...all, countOnly: true } }] };
    expect((await new StoreClient(store).txn(count, stale)).results![0]!.count).toBe(keyCount);
    resume();
    expect(await write).toMatchObject({ outcome: Outcome.ok, revision: created + 1 });
    expect((await linearizable).results![0]!.count).toBeOneOf([0, keyCount]);
    const { chunks, close } = await backup;
    expect((await restoreState(chunks)).keyCount).toBe(1);
    close();
  });

  test("lets a get find a key that it has deleted, also in steps", async () => {
    await start();
    const paused = pauseJob("apply", () => getData().size < keyCount / 2);
    const write = removeAll();
    await paused;
    const readPaused = pauseJob("read", (steps) => steps === 2);
    const reading = connect().get("k0", { stale: true });
    expect(await Promise.race([readPaused.then(() => "paused"), reading])).toBe("paused");
    resume();
    expect(await reading).toBe("");
    await write;
  });

  test("is not seen by a backup that was opened before it", async () => {
    await start();
    const options = { allowStale: false, shouldContinue: () => true };
    const { chunks, close } = await node.server.kvServer.maintenance.stateForBackup(options);
    const paused = pauseJob("apply", () => getData().size < keyCount);
    const write = client.txn({ operations: [marker, { kind: remove, ...all }] });
    await paused;
    const restored = await restoreState(chunks);
    close();
    resume();
    await write;
    expect([restored.keyCount, restored.get(marker.key)]).toEqual([keyCount, undefined]);
  });

  test("leaves the keys that it is expiring readable", async () => {
    await start();
    const isExpiring = () => getData().revision > created && getData().size < 2 * keyCount;
    const paused = pauseJob("apply", isExpiring);
    const puts = Array.from({ length: keyCount }, (_, i) => ({ key: bytes(`t${i}`), ttlMs: 1 }));
    const { revision } = await client.txn({ operations: puts });
    await paused;
    // On a slow machine, a read of the latest revision would wait for the overdue keys.
    const { results } = await client.range({ key: bytes("t999") }, { stale: true, revision });
    expect(results![0]!.entries).toMatchObject([{ ttlMs: 1 }]);
  });

  test("does not hold back the events of the previous one", async () => {
    await start();
    const watch = node.watch([{ key: marker.key, end: noBytes }], connection());
    await eventually("the watch", async () => watch.replies.length > 0);
    const paused = pauseJob("apply", () => getData().size < keyCount);
    const scan = { kind: read, read: all };
    const writes = [client.txn({ operations: [scan, marker] }), removeAll()];
    await paused;
    await eventually("the event", async () =>
      watch.replies.some(({ events }) => events.length > 0),
    );
    expect(getData().revision).toBe(created + 1);
    resume();
    await Promise.all(writes);
  });

  test("delays the next entry", async () => {
    await start();
    const paused = pauseJob("apply", () => getData().size < keyCount);
    const first = client.txn({ operations: [{ kind: remove, ...all }] });
    const second = client.txn({ operations: [{ key: bytes("k999") }] });
    await paused;
    resume();
    expect([(await first).revision, (await second).revision]).toEqual([created + 1, created + 2]);
    expect(await client.get("k999")).toBe("");
  });
});

const removeAll = () => client.txn({ operations: [{ kind: remove, ...all }] });

test.each([true, false])(
  "a deletion is indexed at once only during a read: %s",
  async (isReading) => {
    await start();
    const paused = pauseJob("read", (steps) => steps === 2);
    const reading = connect().range(all);
    await paused;
    if (!isReading) {
      resume();
      await reading;
    }
    await removeAll();
    const cursor = getData().range(all, created);
    cursor.next();
    expect(cursor.isIndexing).toBe(!isReading);
    resume();
    await reading;
  },
);

describe("history is pinned", () => {
  test("while a read is in progress", async () => {
    await start();
    const paused = pauseJob("read", (steps) => steps === 2);
    const reading = connect().range(all);
    await paused;
    await Promise.all([removeAll(), compactHistory()]);
    resume();
    const { revision, results } = await reading;
    expect([revision, results![0]!.entries.length]).toEqual([created, keyCount]);
    expectNoPins();
  });

  test("only until a read is canceled", async () => {
    await start();
    const paused = pauseJob("read", (steps) => steps === 2);
    const reader = connect();
    const reading = reader.range(all);
    await paused;
    reader.controller.startCancel();
    await expect(reading).rejects.toMatchObject({ reason: "canceled" });
    resume();
    await compactHistory();
    await eventually("the release", async () => getData().pinnedFloor > created);
  });
});

describe("a request beyond a limit", () => {
  test.each([
    [{ maxKeysPerRequest: keyCount - 1 }, Outcome.tooManyKeys],
    [{ maxResultBytes: 64 * keyCount }, Outcome.resultTooLarge],
  ])("changes nothing, also on a node with other settings: %j", async (options, outcome) => {
    await start(options);
    const txn = { operations: [{ kind: remove, ...all, previous: true }] };
    const write = { operations: [marker, { kind: OperationKind.txn, txn }] };
    expect(await client.txn(write)).toEqual({ outcome, revision: created, results: [] });
    expect(await client.range(all)).toMatchObject({ outcome, results: [] });
    await node.stop();
    node = await SecuredServer.open(node.disk);
    expect(await connect().range({ ...all, countOnly: true })).toMatchObject({
      revision: created,
      results: [{ count: keyCount }],
    });
  });
});

/** Stores 128 keys or values of 16 KiB under the prefix "k", in place of the small ones. */
async function storeLarge(part: "key" | "value"): Promise<void> {
  await removeAll();
  const large = "k".repeat(16 * KiB);
  const operations = Array.from({ length: 128 }, (_, i) =>
    part === "key"
      ? { key: bytes(large + i), lease }
      : { key: bytes(`k${i}`), value: bytes(large) },
  );
  await client.txn({ operations });
}

describe("maxKeysPerRequest counts", () => {
  test("a long key as several", async () => {
    await start({ maxKeysPerRequest: 2000 });
    await storeLarge("key");
    const compares = [{ ...all }];
    expect(await client.txn({ compares })).toMatchObject({ outcome: Outcome.tooManyKeys });
  });

  test("the deletion of a single key the same, however many precede it", async () => {
    await start({ maxKeysPerRequest: 3 * keyCount });
    const operations = Array.from({ length: keyCount }, (_, i) => ({
      kind: remove,
      key: bytes(`k${i}`),
    }));
    expect(await client.txn({ operations })).toMatchObject({ outcome: Outcome.ok });
  });

  test.each([
    [
      "deletions",
      (i: number) => [{ key: bytes(`k0/${i}`) }, { kind: remove, key: bytes(`k0/${i}`) }],
    ],
    ["versions", (i: number) => [{ key: bytes(`k${i % 10}`) }]],
  ])("the later %s that a read of a past revision skips", async (_name, change) => {
    await start({ maxKeysPerRequest: 20_000 });
    await client.txn({ operations: Array.from({ length: 900 }, (_, i) => change(i)).flat() });
    const past = { kind: read, read: { ...all, limit: 150, revision: created } };
    const operations = Array.from({ length: 50 }, () => past);
    expect(await client.txn({ operations })).toMatchObject({ outcome: Outcome.tooManyKeys });
  });
});

test.each([
  ["deleting long keys", "key", { kind: remove, ...all }, 4],
  ["revoking long keys", "key", { kind: revoke, lease }, 24],
  ["sorting large values", "value", { kind: read, read: { ...all, sortBy: SortBy.value } }, 32],
] as const)("the size of a step depends on bytes: %s", async (_name, part, operation, minSteps) => {
  await start();
  await storeLarge(part);
  let steps = 0;
  void pauseJob(operation.kind === read ? "read" : "apply", () => ++steps < 0);
  await client.txn({ operations: [operation] });
  expect(steps).toBeGreaterThanOrEqual(minSteps);
});

test("reads that wait behind a long one hold no results", async () => {
  await start();
  await storeLarge("value");
  const paused = pauseJob("read", () => true);
  const first = client.range(all);
  await paused;
  const before = bufferBytesInUse();
  const waiting: (typeof first)[] = [];
  while (waiting.length < 20) {
    waiting.push(client.range({ ...all, limit: 20 }));
    // Served after that read's first step, so that each gets a tick with budget left.
    await client.get("k0");
  }
  expect(bufferBytesInUse() - before).toBeLessThan(MiB);
  resume();
  await first;
  for (const { results } of await Promise.all(waiting))
    expect(results![0]!.entries).toHaveLength(20);
});

test("unsent results of a few hundred KiB count toward maxResultBytes", async () => {
  await start({ maxResultBytes: 4 * MiB, requestTimeoutMs: 500 });
  await storeLarge("value");
  const reader = connect("", { whenFlushed: () => {} });
  const reads = Array.from({ length: 40 }, () => reader.range({ ...all, limit: 32 }));
  const replies = (await Promise.allSettled(reads)).filter(({ status }) => status === "fulfilled");
  expect(replies.length).toBeLessThanOrEqual(16);
});

test("a Get beyond a limit is not answered with ErrNoKey, nor an Append with OK", async () => {
  await start({ maxResultBytes: MiB / 4, maxKeysPerRequest: 1 });
  await client.txn({ operations: [{ key: marker.key, value: new Uint8Array(MiB / 2) }] });
  expect((await node.server.get("marker")).controller.errorText()).toContain("maxResultBytes");
  const append = node.server.putAppend({ Op: "Append", Key: "marker", Value: "x" });
  expect(await getErr(append)).toBe("ErrValueTooLarge");
});

test("a request to a stopped node fails without waiting for a leader", async () => {
  await start();
  await node.stop();
  for (const send of [() => client.txn({ operations: [marker] }), () => client.get("marker")])
    await expect(send()).rejects.toMatchObject({ reason: "unavailable" });
});

test("a write times out while the disk hangs, and may still take effect", async () => {
  node = await SecuredServer.start({ requestTimeoutMs: 1 });
  node.disk.stall();
  const write = connect().txn({ operations: [marker] });
  const error = await write.catch((reason: unknown) => reason);
  node.disk.resume();
  expect(error).toMatchObject({
    reason: "timeout",
    message: expect.stringContaining("requestTimeoutMs"),
  });
  await eventually("the write", async () => getData().get(marker.key) !== undefined);
});

describe("the memory of large results", () => {
  const large = { key: bytes("large"), end: noBytes };
  const readLarge = { kind: read, read: large };
  /** Callbacks that wait for replies to be sent. */
  let unsent: (() => void)[];
  const slowly = (user: string): StoreClient =>
    connect(user, { whenFlushed: (callback) => void unsent.push(callback) });
  const flush = (): void => unsent.splice(0).forEach((callback) => callback());

  /** Returns whether the node has memory for one more result. Either way, the write is applied. */
  async function hasMemory(user: string): Promise<boolean> {
    const { revision } = getData();
    const writer = connect(user);
    const reply = writer.txn({ operations: [marker, readLarge] }).catch(() => null);
    expect((await connect(user).txn({ operations: [marker] })).revision).toBe(revision + 2);
    writer.controller.startCancel();
    return Boolean((await reply)?.results);
  }

  /** By default, the node has memory for two results. */
  async function startWithUsers(maxResultBytes = 1.4 * MiB): Promise<void> {
    unsent = [];
    await start({ maxResultBytes });
    await client.txn({ operations: [{ ...large, value: new Uint8Array(MiB) }] });
    await node.change({ set_role: { name: "all", grants: [{ read: true, write: true }] } });
    for (const name of ["ada", "bob", "eve"]) await node.user(name, { roles: ["all"] });
    await node.user("root", { admin: true });
  }

  test("is limited per node until the replies have been sent", async () => {
    await startWithUsers();
    await slowly("ada").range(large);
    expect([await hasMemory("ada"), await hasMemory("bob")]).toEqual([true, true]);
    await slowly("bob").txn({ operations: [marker, readLarge] });
    expect(await hasMemory("eve")).toBe(false);
    const waiting = connect("eve").range(large);
    const { revision } = await connect("eve").txn({ operations: [marker] });
    await connect("eve").range({ key: marker.key });
    flush();
    expect(await waiting).toMatchObject({ revision, results: [{ entries: { length: 1 } }] });
    await slowly("ada").range(large);
    expect(await hasMemory("bob")).toBe(true);
  });

  test("is not requested again before enough of it is free", async () => {
    await startWithUsers(3.5 * MiB);
    for (let i = 0; i < 4; i++) await slowly("ada").range(large);
    const retry = vi.spyOn(PendingRequests.prototype, "retry");
    const format = vi.fn<() => void>();
    const waiting = connect("ada").txn(
      { operations: [readLarge, readLarge, readLarge] },
      { format },
    );
    await eventually("several retries", async () => retry.mock.calls.length >= 3);
    expect(format).toHaveBeenCalledTimes(3);
    flush();
    expect(await waiting).toMatchObject({ outcome: Outcome.ok });
  });

  test("delays the results of a write, which outlast its history", async () => {
    await startWithUsers();
    for (let i = 0; i < 2; i++) await slowly("ada").range(large);
    const deleted = connect("ada").txn({
      operations: [{ kind: remove, ...large, previous: true }],
    });
    client = connect("root");
    await compactHistory();
    flush();
    const { results } = await deleted;
    expectNoPins();
    expect(results![0]!.entries[0]!.value).toHaveLength(MiB);
  });

  test("does not hide the outcome of a write if it remains exhausted", async () => {
    await start({ maxResultBytes: 1.4 * MiB, requestTimeoutMs: 1000 });
    await client.txn({ operations: [{ ...large, value: new Uint8Array(MiB) }] });
    for (let i = 0; i < 2; i++) await connect("", { whenFlushed: () => {} }).range(large);
    const reply = await client.txn({ operations: [marker, readLarge] });
    expect(reply).toEqual({ outcome: Outcome.ok, revision: getData().revision, results: null });
  });

  test.each([
    ["gets", { key: bytes("small") }],
    ["ranges", prefixRange(bytes("small"))],
  ])(
    "includes small %s that a client does not read, and delays only that client",
    async (_, range) => {
      await startWithUsers();
      await connect("ada").txn({
        operations: [{ key: bytes("small"), value: new Uint8Array(16 * KiB) }],
      });
      const stalled = slowly("ada");
      let replies = 0;
      const reads = Array.from({ length: 200 }, () => stalled.range(range).then(() => replies++));
      await eventually("the first replies", async () => replies >= 130);
      expect((await connect("ada").range(all)).results![0]!.entries).toHaveLength(keyCount);
      // The node's budget is 2.8 MiB.
      expect(replies * 16 * KiB).toBeLessThan(2.4 * MiB);
      await eventually("all replies", async () => (flush(), replies === reads.length));
    },
  );

  test("includes large watch replies, which wait for it", async () => {
    await startWithUsers(4 * MiB);
    const put = { ...large, value: new Uint8Array(3 * MiB) };
    const { revision: from } = await connect("ada").txn({ operations: [put] });
    const received: string[] = [];
    const watch = (name: string, { controller }: StoreClient, range = large): void => {
      const request = { ranges: [range], from, previous: false, history: noBytes };
      node.server.kvServer.store.watch(request, controller).start({
        ready: true,
        send: (reply) => void ((reply as EncodedReply).events.length > 0 && received.push(name)),
        end: () => {},
      });
    };
    await connect("ada").txn({ operations: [marker] });
    for (let i = 0; i < 2; i++) watch("unread", slowly("ada"));
    await eventually("the unread replies", async () => received.length === 2);
    watch("large", connect("ada"));
    watch("small", connect("ada"), { ...large, key: marker.key });
    await eventually("a small reply", async () => received.includes("small"));
    expect(received).not.toContain("large");
    flush();
    await eventually("the large reply", async () => received.includes("large"));
  });

  test("is released when a request fails", async () => {
    await startWithUsers();
    // Leave memory for only one result, so that a single leak is noticed.
    await slowly("bob").range(large);
    const missing = { key: bytes("missing"), mustExist: true };
    const future = { kind: read, read: { ...large, revision: 1_000 } };
    const failures = [
      [[readLarge, missing], Outcome.keyNotFound],
      [[marker, readLarge, readLarge], Outcome.resultTooLarge],
      [[readLarge, readLarge], Outcome.resultTooLarge],
      [[readLarge, future], Outcome.futureRevision],
    ] as const;
    for (const [operations, outcome] of failures) {
      expect(await connect("ada").txn({ operations })).toMatchObject({ outcome });
      expect(await hasMemory("ada")).toBe(true);
    }
    const format = (entry: { key: Uint8Array }): void => {
      if (entry.key[0] === all.key[0]) throw new Error("a bug in the front end");
    };
    const reads = { operations: [readLarge, { kind: read, read: all }] };
    await expect(connect("ada").txn(reads, { format })).rejects.toMatchObject({
      reason: "internal",
    });
    expect(await hasMemory("ada")).toBe(true);
  });

  test.each([
    ["read", []],
    ["apply", [marker]],
  ] as const)("is released when a request is canceled during its %s", async (kind, writes) => {
    await startWithUsers();
    // Leave memory for only one result, so that a single leak is noticed.
    await slowly("bob").range(large);
    const ada = connect("ada");
    const paused = pauseJob(kind, (steps) => steps === 3);
    const request = ada.txn({ operations: [...writes, readLarge, { kind: read, read: all }] });
    await paused;
    ada.controller.startCancel();
    await expect(request).rejects.toMatchObject({ reason: "canceled" });
    resume();
    await connect("ada").range(large);
    expect(await hasMemory("ada")).toBe(true);
  });

  test("delays a read, which is denied if its permission is revoked meanwhile", async () => {
    await startWithUsers();
    for (let i = 0; i < 2; i++) await slowly("ada").range(large);
    const waiting = connect("ada").range(large, { stale: true });
    const outcome = waiting.catch((error: unknown) => error);
    await node.change({ set_user: { name: "ada", roles: [] } }, connect("root").controller.origin);
    await connect("root").txn({ operations: [{ ...large, value: bytes("secret") }] });
    flush();
    expect(await outcome).toMatchObject({ reason: "denied" });
  });
});

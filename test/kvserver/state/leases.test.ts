import * as fc from "fast-check";
import { expect, test } from "vitest";
import type { Version } from "../../../kvserver/mvcc/versionedStore.js";
import { KvStateMachine } from "../../../kvserver/state/kvStateMachine.js";
import { LeaseTable } from "../../../kvserver/state/leases.js";
import { runToEnd } from "../../../lib/scheduler.js";
import { drainCursor, ModelStore } from "../../support/modelStore.js";

/** A store with its leases, as the state machine uses them. */
class LeasedStore {
  readonly leases: LeaseTable;
  readonly data: ModelStore;

  constructor(maxExpiredKeysPerRevision?: number) {
    this.leases = new LeaseTable(maxExpiredKeysPerRevision);
    this.data = new ModelStore(this.leases);
    this.data.enableRevisions();
  }

  put(key: string, lease = 0): void {
    this.data.put(Buffer.from(key), Buffer.from("value"), lease);
    this.data.commit();
  }

  putFor(key: string, ttlMs: number, timeMs = 0): void {
    this.put(key, this.leases.createPrivate(ttlMs, timeMs));
  }

  /** Applies a Lease entry that renews `ids`, and returns the deleted keys in order. */
  expire(timeMs: number, ...ids: string[]): string[] {
    const before = this.data.revision;
    runToEnd(this.leases.expireKeys(timeMs, this.data));
    runToEnd(this.leases.renewAndExpire(ids.map(Buffer.from), timeMs, this.data));
    this.data.commit();
    const changes = this.data.changes(before);
    const keys: string[] = [];
    for (let change = changes.next(); change; change = changes.next())
      keys.push(Buffer.from(change.now.key).toString());
    return keys;
  }

  /** Returns a copy restored from a snapshot. */
  restored(maxExpiredKeysPerRevision?: number): LeasedStore {
    const restored = new LeasedStore(maxExpiredKeysPerRevision);
    const snapshot = this.leases.snapshot();
    for (const lease of snapshot.shared) restored.leases.restoreShared(lease);
    // Insert in creation order, because the restored store assigns its own revisions.
    for (const entries of this.#byCreation()) {
      for (const { key, value, lease } of entries)
        restored.data.put(
          key,
          value,
          restored.leases.restoreReference(snapshot.referenceTo(lease)),
        );
      restored.data.commit();
    }
    return restored;
  }

  /** Groups the keys by creation revision. */
  #byCreation(): Iterable<Version[]> {
    const found = new Map<number, Version[]>();
    const all = this.data.range(
      { key: Buffer.from(""), end: Uint8Array.of(0) },
      this.data.revision,
    );
    for (let entry = all.next(); entry; entry = all.next())
      found.set(entry.createRevision, [...(found.get(entry.createRevision) ?? []), entry]);
    return [...found].sort(([a], [b]) => a - b).map(([, entries]) => entries);
  }
}

test("a key with a TTL is deleted at its deadline, not earlier", () => {
  const store = new LeasedStore();
  store.putFor("a", 1000, 500);
  expect(store.expire(1499)).toEqual([]);
  expect(store.expire(1500)).toEqual(["a"]);
  expect(store.leases.privateCount).toBe(0);
});

test.each([
  ["is written without a TTL", (store: LeasedStore) => store.put("a")],
  ["gets a longer TTL", (store: LeasedStore) => store.putFor("a", 5000)],
  ["is deleted", (store: LeasedStore) => void store.data.delete(Buffer.from("a"))],
])("the original TTL no longer applies once the key %s", (_, change) => {
  const store = new LeasedStore();
  store.putFor("a", 1000);
  change(store);
  store.data.commit();
  expect(store.expire(4999)).toEqual([]);
});

test("an append keeps the TTL", () => {
  const store = new LeasedStore();
  store.putFor("a", 1000);
  store.data.append(Buffer.from("a"), Buffer.from("b"), 100);
  store.data.commit();
  expect(store.expire(1000)).toEqual(["a"]);
});

test("one revision expires a bounded number of keys, even if all have the same deadline", () => {
  const store = new LeasedStore(2);
  for (const [key, ttl] of Object.entries({ e: 30, d: 20, b: 20, c: 20, a: 10, f: 40 }))
    store.putFor(key, ttl);
  const { revision } = store.data;
  expect(store.expire(30)).toEqual(["a", "d", "b", "c", "e"]);
  expect(store.data.revision).toBe(revision + 3);
  expect(store.expire(30)).toEqual([]);
});

test("keys created by one write expire together, in key order", () => {
  const store = new LeasedStore(2);
  for (const key of ["c", "a", "b"])
    store.data.put(Buffer.from(key), Buffer.from("value"), store.leases.createPrivate(10, 0));
  store.data.commit();
  expect(store.expire(10)).toEqual(["a", "b", "c"]);
});

test("a shared lease expires with all its keys", () => {
  const store = new LeasedStore();
  const lease = store.leases.grant(Buffer.from("L"), 1000, 0);
  for (const key of ["b", "a", "c", "other"]) store.put(key, lease);
  store.put("other");
  expect(store.leases.find(Buffer.from("L"))).toBe(lease);
  expect(store.leases.keyCount(lease)).toBe(3);
  runToEnd(store.leases.end(lease, store.data));
  expect(store.leases.find(Buffer.from("L"))).toBe(0);
  expect(store.data.size).toBe(1);
});

test("a shared lease expires one TTL after its last renewal", () => {
  const store = new LeasedStore();
  store.put("a", store.leases.grant(Buffer.from("L"), 1000, 0));
  expect(store.expire(999, "L", "unknown")).toEqual([]);
  expect(store.expire(1998)).toEqual([]);
  expect(store.expire(1999)).toEqual(["a"]);
});

test("an entry does not expire a lease that it renews", () => {
  const store = new LeasedStore();
  for (const id of ["L", "M"]) store.put(id, store.leases.grant(Buffer.from(id), 1000, 0));
  expect(store.expire(5000, "L")).toEqual(["M"]);
});

test("an id can be granted again after its lease has expired", () => {
  const store = new LeasedStore();
  store.put("a", store.leases.grant(Buffer.from("L"), 1000, 0));
  store.expire(1000);
  store.put("b", store.leases.grant(Buffer.from("L"), 1000, 1000, 0, "ada"));
  expect(store.expire(1000)).toEqual([]);
  expect(store.leases.getOwner(store.leases.find(Buffer.from("L")))).toBe("ada");
  expect(store.expire(2000)).toEqual(["b"]);
});

test("a large lease expires in bounded steps, in key order and in one revision", () => {
  const { leases, data } = new KvStateMachine();
  const lease = leases.grant(Buffer.from("L"), 1000, 0);
  const keys = Array.from({ length: 20_000 }, (_, i) => `${(i * 7919) % 20_000}`);
  for (const key of keys) data.put(Buffer.from(key), Buffer.from(""), lease);
  const revision = data.commit();
  const deleted: string[] = [];
  let visits = 0;
  const job = leases.renewAndExpire([], 1000, {
    keyOfNode(node) {
      visits++;
      return data.keyOfNode(node);
    },
    keyLengthOfNode(node) {
      visits++;
      return data.keyLengthOfNode(node);
    },
    compareNodes(node, other) {
      visits += 2;
      return data.compareNodes(node, other);
    },
    delete(key) {
      deleted.push(Buffer.from(key).toString());
      return data.delete(key);
    },
  });
  for (; job.next().done !== true; visits = 0) expect(visits).toBeLessThan(keys.length / 2);
  expect(deleted).toEqual(keys.toSorted());
  expect([data.commit(), data.size, leases.sharedCount]).toEqual([revision + 1, 0, 0]);
});

test.each([0, 98, 5_000])(
  "a lease's keys are deleted in byte order (shared prefix of %i bytes)",
  (length) => {
    const { leases, data } = new KvStateMachine();
    data.enableRevisions();
    const lease = leases.grant(Buffer.from("L"), 1000, 0);
    const endings = [
      "\xff",
      "a\0\0",
      "b",
      "a",
      "\x80",
      "a\0",
      "\x7f",
      "a\0\0\x01",
      "a\xff\0",
      "\0",
    ];
    const prefix = Buffer.alloc(length, "p");
    for (const ending of endings)
      data.put(Buffer.concat([prefix, Buffer.from(ending, "latin1")]), Buffer.from("v"), lease);
    const revision = data.commit();
    runToEnd(leases.end(lease, data));
    data.commit();
    const deleted = drainCursor(data.changes(revision), ({ now }) =>
      Buffer.from(now.key).toString("latin1", length),
    );
    expect(deleted).toEqual(endings.toSorted());
  },
);

test("the deadline of a lease with the maximum TTL is representable", () => {
  const { leases } = new LeasedStore();
  const lease = leases.createPrivate(Number.MAX_SAFE_INTEGER, 1000);
  expect(Number.isSafeInteger(leases.deadlineMs(lease))).toBe(true);
});

test("a snapshot holds the leases as they were when it was taken", () => {
  const store = new LeasedStore();
  const lease = store.leases.grant(Buffer.from("L"), 1000, 5, 0, "zoë");
  const own = store.leases.createPrivate(700, 5);
  store.put("a", own);
  const snapshot = store.leases.snapshot();
  runToEnd(store.leases.end(lease, store.data));
  store.data.delete(Buffer.from("a"));
  store.putFor("b", 9);
  store.leases.grant(Buffer.from("M"), 9, 9);
  expect([...snapshot.shared]).toEqual([
    { id: Uint8Array.from(Buffer.from("L")), owner: "zoë", ttlMs: 1000, deadlineMs: 1005 },
  ]);
  expect(snapshot.referenceTo(lease)).toBe(-1);
  expect(snapshot.referenceTo(own)).toBe(705);
  expect(snapshot.referenceTo(0)).toBe(0);
});

test("a snapshot with a duplicate or unknown lease is rejected", () => {
  const { leases } = new LeasedStore();
  const record = { id: Buffer.from("L"), owner: "", ttlMs: 1, deadlineMs: 1 };
  expect([leases.restoreShared(record), leases.restoreShared(record)]).toEqual([true, false]);
  expect([leases.restoreReference(-1) > 0, leases.restoreReference(-2)]).toEqual([true, -1]);
});

const key = fc.constantFrom("a", "b", "c", "d", "e", "f");
const id = fc.constantFrom("K", "L", "M");
const ttlMs = fc.integer({ min: 1, max: 8 });
const step = fc.oneof(
  fc.record({ kind: fc.constant("put" as const), key }),
  fc.record({ kind: fc.constant("put for" as const), key, ttlMs }),
  fc.record({ kind: fc.constant("put with lease" as const), key, id }),
  fc.record({ kind: fc.constant("grant" as const), id, ttlMs }),
  fc.record({ kind: fc.constant("delete" as const), key }),
  fc.record({ kind: fc.constant("expire" as const), ids: fc.array(id, { maxLength: 2 }) }),
  fc.record({ kind: fc.constant("restore" as const) }),
);
type Step = typeof step extends fc.Arbitrary<infer T> ? T : never;

/** Applies a step and returns the keys that it expired. */
function run(store: LeasedStore, timeMs: number, what: Step): string[] {
  switch (what.kind) {
    case "put":
      store.put(what.key);
      return [];
    case "put for":
      store.putFor(what.key, what.ttlMs, timeMs);
      return [];
    case "put with lease":
      store.put(what.key, store.leases.find(Buffer.from(what.id)));
      return [];
    case "grant":
      if (store.leases.find(Buffer.from(what.id)) === 0)
        store.leases.grant(Buffer.from(what.id), what.ttlMs, timeMs);
      return [];
    case "delete":
      store.data.delete(Buffer.from(what.key));
      store.data.commit();
      return [];
    case "expire":
      return store.expire(timeMs, ...what.ids);
    default:
      return [];
  }
}

test("a replica that was restored from a snapshot expires the same keys in the same order", () => {
  fc.assert(
    fc.property(fc.array(step, { maxLength: 60 }), (steps) => {
      const original = new LeasedStore(2);
      let restored = new LeasedStore(2);
      for (const [timeMs, what] of steps.entries()) {
        if (what.kind === "restore") restored = original.restored(2);
        expect(run(restored, timeMs, what)).toEqual(run(original, timeMs, what));
      }
      expect(restored.leases.privateCount).toBe(original.leases.privateCount);
    }),
  );
});

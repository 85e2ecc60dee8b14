import { expect, test } from "vitest";
import type { Cursor, Version } from "../../../kvserver/mvcc/versionedStore.js";
import { SkipList } from "../../../kvserver/skipList.js";
import { noBytes, toLatin1 } from "../../../lib/bytes.js";
import { keysPerStep } from "../../../lib/scheduler.js";
import { endOfKeys } from "../../../proto/keyValue.js";
import { drainCursor } from "../../support/modelStore.js";
import { countCompares } from "./countCompares.js";

const keyCount = 10_000;
const everything = { key: noBytes, end: endOfKeys };
/** Long enough to be compared with `Buffer.compare`, which `countCompares` counts. */
const toKey = (n: number): Uint8Array => Buffer.from(String(n).padStart(200, "0"));
const toNumber = ({ key }: Version): number => Number(toLatin1(key));
const allNumbers = Array.from({ length: keyCount }, (_, n) => n);

/** Returns a store at revision 2 that retains only its latest revision. */
function createStore(): SkipList {
  const list = new SkipList(null, 0);
  list.enableRevisions();
  for (const n of allNumbers) list.put(toKey(n), Buffer.from("old"));
  list.commit();
  return list;
}

/** The first read of a missing key indexes the deletions after its revision. */
function indexDeletions(list: SkipList): void {
  expect(list.at(noBytes, 2)).toBeUndefined();
}

/** Drains a cursor, and returns its keys and the most comparisons that one call made. */
function measure(cursor: Cursor<Version>): { numbers: number[]; maxCompares: number } {
  const compares = countCompares();
  let maxCompares = 0;
  const next = (): Version | null | undefined => {
    const before = compares();
    const version = cursor.next();
    maxCompares = Math.max(maxCompares, compares() - before);
    return version;
  };
  const numbers = drainCursor({ next }, toNumber);
  return { numbers, maxCompares };
}

test.each(["uncommitted", "committed", "compacted", "restored"])(
  "a small read before a large range delete that is %s does not scan the indexed deletions",
  (state) => {
    let list = createStore();
    list.pin(2);
    while (list.deleteSome(everything, keysPerStep) > 0);
    if (state !== "uncommitted") list.commit();
    if (state === "compacted") {
      list.put(toKey(0), noBytes);
      list.commit();
    }
    if (state === "restored") {
      const snapshot = list.snapshot();
      list = new SkipList();
      list.restoreHistory(snapshot);
      drainCursor(snapshot.changes, (change) => list.restoreChange(change));
    }
    indexDeletions(list);
    const compares = countCompares();
    expect(toLatin1(list.at(toKey(77), 2)!.value)).toBe("old");
    const cursor = list.range({ key: toKey(5_000), end: toKey(5_002) }, 2, true);
    const numbers = [toNumber(cursor.next()!), toNumber(cursor.next()!), cursor.next()];
    expect(numbers).toEqual([5_001, 5_000, null]);
    expect(compares()).toBeGreaterThan(0);
    expect(compares()).toBeLessThan(100);
  },
);

test.each([false, true])(
  "a cursor merges unordered deletions in steps (reverse: %s)",
  (reverse) => {
    const list = createStore();
    for (const n of allNumbers) list.delete(toKey((n * 7_919) % keyCount));
    list.commit();
    const { numbers, maxCompares } = measure(list.range(everything, 2, reverse));
    expect(numbers).toEqual(reverse ? allNumbers.toReversed() : allNumbers);
    expect(maxCompares).toBeLessThan(20 * keysPerStep);
  },
);

test("a cursor makes few comparisons per key, even if the deletions were unordered", () => {
  const list = createStore();
  for (const n of allNumbers) list.delete(toKey((n * 7_919) % keyCount));
  list.commit();
  indexDeletions(list);
  const cursor = list.range(everything, 2);
  const compares = countCompares();
  let chargedKeys = 0;
  for (let version = cursor.next(); version !== null; version = cursor.next())
    chargedKeys += version === undefined ? keysPerStep : 1;
  expect(compares() / chargedKeys).toBeLessThan(5);
});

test("a cursor keeps up with a range delete that overtakes it", () => {
  const list = createStore();
  const cursor = list.range(everything, 2);
  const numbers = allNumbers.map(() => {
    list.deleteSome(everything, 3);
    return toNumber(cursor.next()!);
  });
  expect(numbers).toEqual(allNumbers);
});

test("a cursor pauses within a long version chain, and resumes after the key is deleted", () => {
  const list = createStore();
  list.pin(2);
  for (let i = 0; i < 10 * keysPerStep; i++) list.put(toKey(1), Buffer.from("new"));
  list.commit();
  const cursor = list.range({ key: toKey(1), end: toKey(3) }, 2);
  let pauses = 0;
  let version = cursor.next();
  for (; version === undefined; version = cursor.next()) {
    pauses++;
    list.delete(toKey(1));
    list.put(toKey(1), noBytes);
    list.commit();
  }
  expect(pauses).toBeGreaterThanOrEqual(9);
  expect([toNumber(version!), toLatin1(version!.value)]).toEqual([1, "old"]);
  expect(drainCursor(cursor, toNumber)).toEqual([2]);
});

test("later writes free a compacted revision gradually, once it is no longer pinned", () => {
  const list = new SkipList(null, 0);
  list.enableRevisions();
  const value = new Uint8Array(20_000);
  for (let n = 0; n < 1_000; n++) list.put(toKey(n), value);
  const release = list.pin(list.commit());
  list.deleteSome(everything, Infinity);
  list.commit();
  const write = (times: number): void => {
    for (let i = 0; i < times; i++) {
      list.put(toKey(0), noBytes);
      list.commit();
    }
  };
  write(200);
  expect(list.memoryBytes).toBeGreaterThan(20_000_000);
  release();
  write(1);
  expect(list.memoryBytes).toBeGreaterThan(19_000_000);
  write(200);
  expect(list.memoryBytes).toBeLessThan(2_000_000);
});

test("compacted versions stay readable under a pin while freeing older ones relocates them", () => {
  const list = new SkipList(null, 0);
  list.enableRevisions();
  const write = (n: number, text: string): void => {
    list.put(toKey(n), Buffer.from(text.padEnd(1_000)));
    list.commit();
  };
  // One block in eight stays pinned. The others are freed after it has been compacted, which leaves the slabs sparse.
  const releaseOld = list.pin(1);
  const numbers = allNumbers.slice(0, 1_000);
  for (const n of numbers) for (let i = 0; i < 8; i++) write(n, `${n}.${i}`);
  const { revision } = list;
  list.pin(revision);
  for (const n of numbers) write(n, "new");
  releaseOld();
  for (const n of numbers) for (let i = 0; i < 4; i++) write(n, "newer");
  const values = drainCursor(list.range(everything, revision), ({ value }) =>
    toLatin1(value).trim(),
  );
  expect(values).toEqual(numbers.map((n) => `${n}.7`));
});

test("large writes do not pile up behind many small compacted versions", () => {
  const list = new SkipList(null, 0);
  list.enableRevisions();
  for (let i = 0; i < 50_000; i++) list.put(noBytes, noBytes);
  const value = new Uint8Array(1_000_000);
  for (let i = 0; i < 100; i++) {
    list.commit();
    list.put(noBytes, value);
    expect(list.memoryBytes).toBeLessThan(30_000_000);
  }
});

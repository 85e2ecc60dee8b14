import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { runToEnd } from "../../../lib/scheduler.js";
import { noBytes } from "../../../lib/bytes.js";
import {
  endOfKeys,
  OperationKind,
  Outcome,
  prefixRange,
  type KvOperation,
  type RangeRead,
  type Result,
  type WriteRequest,
} from "../../../proto/keyValue.js";
import { LeaseTable } from "../../../kvserver/state/leases.js";
import {
  unpackOutcome,
  packOutcome,
  unpackRevision,
} from "../../../kvserver/state/packedOutcome.js";
import { readRanges, readResults, type IncrementalRead } from "../../../kvserver/state/results.js";
import { SkipList } from "../../../kvserver/skipList.js";
import { ModelStore } from "../../support/modelStore.js";
import { bytes, decodedResults } from "../commands.js";
import { emptyPut } from "../../linearizability/revisions/handMade.js";

const options = { maxBytes: 1 << 20, timeMs: 0 };
const everything = { key: noBytes, end: endOfKeys };

function readOf(fields: Partial<RangeRead>): RangeRead {
  const flags = { limit: 0, reverse: false, keysOnly: false, countOnly: false };
  return { ...everything, ...flags, ...fields };
}

function operationOf(kind: keyof typeof OperationKind, fields: Partial<KvOperation>): KvOperation {
  return { ...emptyPut, kind: OperationKind[kind], ...fields };
}

function requestOf(operations: KvOperation[], otherwise: KvOperation[] = []): WriteRequest {
  const ids = { clientId: noBytes, requestId: 0, firstUnfinished: 0 };
  return { ...ids, compares: [], operations, otherwise };
}

function whole(reading: IncrementalRead): readonly Result[] | null {
  for (;;) {
    const results = reading.next();
    if (results === null) return null;
    if (results !== undefined) return decodedResults(results);
  }
}

const text = (value: Uint8Array): string => Buffer.from(value).toString("latin1");
const pairs = ({ entries }: Result): string[] =>
  entries.map(({ key, value }) => `${text(key)}=${text(value)}`);

/** Creates a store with one revision per string. Each character is a key, and its value is the revision. */
function storeOf(...revisions: string[]): { data: ModelStore; leases: LeaseTable } {
  const leases = new LeaseTable();
  const data = new ModelStore(leases);
  data.enableRevisions();
  for (const [i, keys] of revisions.entries()) {
    for (const key of keys) data.put(bytes(key), bytes(String(i + 2)));
    data.commit();
  }
  return { data, leases };
}

describe("reading ranges", () => {
  const state = storeOf("abc", "b", "d");

  test("finds one key, a range, or everything, at any revision of the history", () => {
    const reads = [
      readOf({ key: bytes("b"), end: noBytes }),
      readOf({ key: bytes("b"), end: bytes("d") }),
      readOf(prefixRange(bytes("c"))),
      readOf({}),
      readOf({ key: bytes("x"), end: noBytes }),
    ];
    const at = (revision: number): unknown =>
      whole(readRanges(state, reads, revision, options))?.map(pairs);
    expect(at(4)).toEqual([["b=3"], ["b=3", "c=2"], ["c=2"], ["a=2", "b=3", "c=2", "d=4"], []]);
    expect(at(2)).toEqual([["b=2"], ["b=2", "c=2"], ["c=2"], ["a=2", "b=2", "c=2"], []]);
  });

  test("honors limit, reverse, keys_only and count_only", () => {
    const reads = [
      readOf({ limit: 2 }),
      readOf({ limit: 4 }),
      readOf({ limit: 3, reverse: true }),
      readOf({ keysOnly: true }),
      readOf({ countOnly: true, limit: 1 }),
    ];
    const results = whole(readRanges(state, reads, 4, options))!;
    expect(results.map(pairs)).toEqual([
      ["a=2", "b=3"],
      ["a=2", "b=3", "c=2", "d=4"],
      ["d=4", "c=2", "b=3"],
      ["a=", "b=", "c=", "d="],
      [],
    ]);
    expect(results.map(({ more }) => more)).toEqual([true, false, true, false, false]);
    expect(results.map(({ count }) => count)).toEqual([0, 0, 0, 0, 4]);
  });

  test("stops at the reply size limit, but always returns at least one entry", () => {
    const { data, leases } = storeOf("");
    for (const key of "abc") data.put(bytes(key), new Uint8Array(1000));
    data.commit();
    const sizes = (maxBytes: number): unknown =>
      whole(
        readRanges({ data, leases }, [readOf({}), readOf({})], data.revision, {
          maxBytes,
          timeMs: 0,
        }),
      )!.map(({ entries, more }) => [entries.length, more]);
    expect(sizes(10)).toEqual([
      [1, true],
      [0, true],
    ]);
    expect(sizes(2100)).toEqual([
      [2, true],
      [0, true],
    ]);
    expect(sizes(4200)).toEqual([
      [3, false],
      [1, true],
    ]);
  });

  test("yields when its time slice expires", () => {
    const { data, leases } = storeOf("");
    for (let i = 0; i < 1_000; i++) data.put(bytes(`key${i}`), bytes("value"));
    const reading = readRanges({ data, leases }, [readOf({})], data.commit(), options);
    for (let i = 0; i < 10; i++) expect(reading.next(() => true)).toBeUndefined();
    expect(whole(reading)![0]!.entries.length).toBe(1_000);
  });

  test("copies its results and resumes correctly while the store changes", () => {
    const { data, leases } = storeOf("");
    for (let i = 0; i < 10_000; i++) data.put(bytes(`key${i}`), bytes("old"));
    const revision = data.commit();
    const reading = readRanges({ data, leases }, [readOf({})], revision, options);
    expect(reading.next()).toBeUndefined();
    for (let i = 0; i < 10_000; i++) data.put(bytes(`key${i}`), bytes("new"));
    data.commit();
    const [result] = whole(reading)!;
    expect(result!.entries.length).toBe(10_000);
    expect(new Set(result!.entries.map(({ value }) => text(value)))).toEqual(new Set(["old"]));
  });

  test("searches the changes since an old revision for a single key in slices", () => {
    const [data, leases] = [new SkipList(), new LeaseTable()];
    data.enableRevisions();
    const write = (name: string): void => {
      data.put(bytes(name), bytes("old"));
      data.commit();
    };
    write("gone");
    for (let i = 0; i < 3000; i++) {
      write(`key${i}`);
      data.delete(bytes(i === 0 ? "gone" : `key${i}`));
      data.commit();
    }
    const reads = ["gone", "key7"].map((name) => readOf({ key: bytes(name), end: noBytes }));
    const reading = readRanges({ data, leases }, reads, 2, options);
    expect(reading.next()).toBeUndefined();
    expect(whole(reading)!.map(pairs)).toEqual([["gone=old"], []]);
  });

  test("counts many ranges in slices, and reads many old keys in slices", () => {
    const [data, leases] = [new SkipList(), new LeaseTable()];
    data.enableRevisions();
    for (let i = 0; i < 1000; i++) data.put(bytes(`key${i}`), noBytes);
    const revision = data.commit();
    for (let i = 0; i < 100; i++) {
      data.delete(bytes(`key${i}`));
      data.commit();
    }
    const slicesOf = (fields: Partial<RangeRead>, at: number): number => {
      const reads = Array.from({ length: 1000 }, () => readOf(fields));
      const reading = readRanges({ data, leases }, reads, at, options);
      let slices = 1;
      while (reading.next() === undefined) slices++;
      return slices;
    };
    expect(slicesOf({ countOnly: true }, data.revision)).toBeGreaterThan(10);
    expect(slicesOf({ key: bytes("key7"), end: noBytes }, revision)).toBeGreaterThan(10);
    expect(slicesOf({ key: bytes("key700"), end: noBytes }, data.revision)).toBe(1);
  });

  test("fails when its revision is compacted", () => {
    const data = new ModelStore(null, 1);
    data.enableRevisions();
    for (let i = 0; i < 5000; i++) data.put(bytes(`key${i}`), bytes("old"));
    const revision = data.commit();
    const reading = readRanges({ data, leases: new LeaseTable() }, [readOf({})], revision, options);
    expect(reading.next()).toBeUndefined();
    for (let i = 0; i < 2; i++) {
      data.put(bytes("key1"), bytes("new"));
      data.commit();
    }
    expect(reading.next()).toBeNull();
  });

  test("reports the leases of all versions, and the TTLs of current versions", () => {
    const { data, leases } = storeOf("");
    const shared = leases.grant(bytes("lease"), 5000, 0);
    data.put(bytes("own"), bytes("1"), leases.createPrivate(3000, 0));
    data.put(bytes("shared"), bytes("1"), shared);
    data.put(bytes("was"), bytes("1"), shared);
    const revision = data.commit();
    data.put(bytes("was"), bytes("2"));
    data.commit();
    const [result] = whole(
      readRanges({ data, leases }, [readOf({})], revision, { ...options, timeMs: 1000 }),
    )!;
    expect(result!.entries.map(({ lease, ttlMs }) => [text(lease), ttlMs])).toEqual([
      ["", 2000],
      ["lease", 0],
      ["lease", 0],
    ]);
  });

  test("shows no lease that was granted after the version was written", () => {
    const { data, leases } = storeOf("");
    const first = leases.grant(bytes("first"), 5000, 0, data.revision);
    data.put(bytes("a"), bytes("1"), first);
    const revision = data.commit();
    runToEnd(leases.end(first, data));
    data.commit();
    const leaseNow = (): string => {
      const [result] = whole(readRanges({ data, leases }, [readOf({})], revision, options))!;
      return text(result!.entries[0]!.lease);
    };
    expect(leaseNow()).toBe("first");
    // Lease numbers are reused after a few thousand grants.
    for (let i = 0; i < 5000; i++)
      runToEnd(leases.end(leases.grant(bytes(`${i}`), 5000, 0, data.revision), data));
    expect(leaseNow()).toBe("");
  });
});

describe("the results of a write", () => {
  const state = storeOf("abc");
  state.data.put(bytes("a"), bytes("new"));
  state.data.delete(bytes("b"));
  state.data.delete(bytes("c"));
  const revision = state.data.commit();
  const done = packOutcome(Outcome.ok, revision);

  const request = requestOf([
    operationOf("put", { key: bytes("a"), value: bytes("new"), previous: true }),
    operationOf("delete", { key: bytes("b"), end: bytes("x"), previous: true }),
    operationOf("delete", { key: bytes("b") }),
    operationOf("append", { key: bytes("z") }),
    operationOf("read", { read: readOf({}) }),
    operationOf("read", { read: readOf({}), previous: true }),
  ]);

  test("are the replaced, deleted and read entries", () => {
    const results = whole(readResults(state, request, done, options))!;
    expect(results.map(pairs)).toEqual([
      ["a=2"],
      ["b=2", "c=2"],
      [],
      [],
      ["a=new"],
      ["a=2", "b=2", "c=2"],
    ]);
    expect(results.map(({ count }) => count)).toEqual([0, 2, 1, 0, 0, 0]);
  });

  test("are unchanged by later writes", () => {
    const first = whole(readResults(state, request, done, options));
    state.data.put(bytes("a"), bytes("later"));
    state.data.put(bytes("b"), bytes("later"));
    state.data.commit();
    expect(whole(readResults(state, request, done, options))).toEqual(first);
  });

  test("do not show an earlier write's changes when this one changed nothing", () => {
    const nothing = packOutcome(Outcome.ok, revision, false);
    const again = requestOf([operationOf("delete", { key: bytes("b") })]);
    expect(whole(readResults(state, again, nothing, options))).toMatchObject([{ count: 0 }]);
    expect(whole(readResults(state, again, done, options))).toMatchObject([{ count: 1 }]);
  });

  test("cover only the executed operations, and are empty if there were none", () => {
    const read = operationOf("read", { read: readOf({}) });
    const put = operationOf("put", { key: bytes("a") });
    const results = (operations: KvOperation[], outcome: Outcome): unknown =>
      whole(readResults(state, requestOf([put], operations), packOutcome(outcome, 2), options))!
        .length;
    expect(results([read, put], Outcome.ok)).toBe(0);
    expect(results([read, put], Outcome.comparedFalse)).toBe(2);
    expect(results([read, put], Outcome.valueTooLarge)).toBe(0);
  });

  test("are unavailable after compaction", () => {
    const data = new ModelStore(null, 1);
    data.enableRevisions();
    for (const value of ["1", "2", "3"]) {
      data.put(bytes("a"), bytes(value));
      data.commit();
    }
    const put = requestOf([operationOf("put", { key: bytes("a"), previous: true })]);
    const at = (when: number): unknown =>
      whole(
        readResults(
          { data, leases: new LeaseTable() },
          put,
          packOutcome(Outcome.ok, when),
          options,
        ),
      );
    expect(at(3)).toBeNull();
    expect(at(4)).toMatchObject([{ entries: [{ value: bytes("2") }] }]);
  });
});

test("an outcome and its revision fit into one number", () => {
  const outcome = fc.constantFrom(...Object.values(Outcome));
  const revision = fc.oneof(fc.nat(), fc.nat(2 ** 49 - 1));
  fc.assert(
    fc.property(outcome, revision, fc.boolean(), (which, when, changed) => {
      const packed = packOutcome(which, when, changed);
      expect([unpackOutcome(packed), unpackRevision(packed)]).toEqual([which, when]);
    }),
  );
});

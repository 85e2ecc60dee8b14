import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { SkipList } from "../../../kvserver/skipList.js";
import { LeaseTable } from "../../../kvserver/state/leases.js";
import {
  unpackOutcome,
  packOutcome,
  unpackRevision,
} from "../../../kvserver/state/packedOutcome.js";
import { Output, type KeyValueState } from "../../../kvserver/state/results.js";
import {
  Evaluation,
  type EvaluationConfig,
} from "../../../kvserver/state/transactionEvaluation.js";
import { noBytes } from "../../../lib/bytes.js";
import { runToEnd, type Job } from "../../../lib/scheduler.js";
import {
  endOfKeys,
  OperationKind,
  Outcome,
  prefixRange,
  type KvOperation,
  type RangeRead,
  type Result,
} from "../../../proto/keyValue.js";
import { writeResultEntry } from "../../../proto/keyValueCodecs.js";
import { createRead } from "../../../proto/keyValueParts.js";
import { bytes } from "../../support/bytes.js";
import { emptyPut } from "../../support/linearizability/revisions/handMade.js";
import { ModelStore } from "../../support/modelStore.js";
import { decodedResults, noLimits } from "../commands.js";

const readOf = (fields: Partial<RangeRead>): RangeRead => ({
  ...createRead(noBytes, endOfKeys),
  ...fields,
});

function operationOf(kind: keyof typeof OperationKind, fields: Partial<KvOperation>): KvOperation {
  return { ...emptyPut, kind: OperationKind[kind], ...fields };
}

function* readRanges(
  state: KeyValueState,
  reads: readonly RangeRead[],
  revision: number,
  overrides: Partial<EvaluationConfig> = {},
): Job<readonly Result[]> {
  const output = new Output(writeResultEntry, () => true);
  const defaults = { timeMs: 0, maxPageBytes: Infinity, limits: noLimits, floor: 1, writer: null };
  const evaluation = new Evaluation({ state, revision, output, ...defaults, ...overrides });
  const operations = reads.map((read) => operationOf("read", { read }));
  expect(yield* evaluation.run({ compares: [], operations, otherwise: [] })).toBe(Outcome.ok);
  return decodedResults(output.results!);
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
      runToEnd(readRanges(state, reads, revision)).map(pairs);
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
    const results = runToEnd(readRanges(state, reads, 4));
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
    const sizes = (maxPageBytes: number): unknown =>
      runToEnd(
        readRanges({ data, leases }, [readOf({}), readOf({})], data.revision, { maxPageBytes }),
      ).map(({ entries, more }) => [entries.length, more]);
    expect(sizes(10)).toEqual([
      [1, true],
      [0, true],
    ]);
    expect(sizes(2200)).toEqual([
      [2, true],
      [0, true],
    ]);
    expect(sizes(4400)).toEqual([
      [3, false],
      [1, true],
    ]);
  });

  test("yields after a bounded number of keys", () => {
    const { data, leases } = storeOf("");
    for (let i = 0; i < 1_000; i++) data.put(bytes(`key${i}`), bytes("value"));
    const reading = readRanges({ data, leases }, [readOf({})], data.commit());
    for (let i = 0; i < 3; i++) expect(reading.next().done).toBe(false);
    expect(runToEnd(reading)[0]!.entries.length).toBe(1_000);
  });

  test("copies its results and resumes correctly while the store changes", () => {
    const { data, leases } = storeOf("");
    for (let i = 0; i < 10_000; i++) data.put(bytes(`key${i}`), bytes("old"));
    const revision = data.commit();
    const reading = readRanges({ data, leases }, [readOf({})], revision);
    expect(reading.next().done).toBe(false);
    for (let i = 0; i < 10_000; i++) data.put(bytes(`key${i}`), bytes("new"));
    data.commit();
    const [result] = runToEnd(reading);
    expect(result!.entries.length).toBe(10_000);
    expect(new Set(result!.entries.map(({ value }) => text(value)))).toEqual(new Set(["old"]));
  });

  test("skips the later versions of a single key in slices", () => {
    const [data, leases] = [new SkipList(), new LeaseTable()];
    data.enableRevisions();
    const write = (name: string): void => {
      data.put(bytes(name), bytes("old"));
      data.commit();
    };
    write("gone");
    for (let i = 0; i < 3000; i++) {
      data.put(bytes("gone"), bytes("new"));
      write(`key${i}`);
    }
    for (const name of ["gone", "key7"]) data.delete(bytes(name));
    data.commit();
    const reads = ["gone", "key7"].map((name) => readOf({ key: bytes(name), end: noBytes }));
    const reading = readRanges({ data, leases }, reads, 2);
    expect(reading.next().done).toBe(false);
    expect(runToEnd(reading).map(pairs)).toEqual([["gone=old"], []]);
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
      const reading = readRanges({ data, leases }, reads, at);
      let slices = 1;
      while (reading.next().done !== true) slices++;
      return slices;
    };
    expect(slicesOf({ countOnly: true }, data.revision)).toBeGreaterThan(100);
    expect(slicesOf({ key: bytes("key7"), end: noBytes }, revision)).toBeGreaterThan(10);
    expect(slicesOf({ key: bytes("key700"), end: noBytes }, data.revision)).toBeLessThan(20);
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
    const [result] = runToEnd(
      readRanges({ data, leases }, [readOf({})], revision, { timeMs: 1000 }),
    );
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
      const [result] = runToEnd(readRanges({ data, leases }, [readOf({})], revision));
      return text(result!.entries[0]!.lease);
    };
    expect(leaseNow()).toBe("first");
    // Lease numbers are reused after a few thousand grants.
    for (let i = 0; i < 5000; i++)
      runToEnd(leases.end(leases.grant(bytes(`${i}`), 5000, 0, data.revision), data));
    expect(leaseNow()).toBe("");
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

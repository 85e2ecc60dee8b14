import { expect, test } from "vitest";
import type { VersionedStore } from "../../../kvserver/mvcc/versionedStore.js";
import { SkipList } from "../../../kvserver/skipList.js";
import { Output, type KeyValueState } from "../../../kvserver/state/results.js";
import { Evaluation } from "../../../kvserver/state/transactionEvaluation.js";
import { noBytes, toLatin1 } from "../../../lib/bytes.js";
import { keysPerStep } from "../../../lib/scheduler.js";
import { OperationKind, Outcome } from "../../../proto/keyValue.js";
import { writeResultEntry } from "../../../proto/keyValueCodecs.js";
import { createRead } from "../../../proto/keyValueParts.js";
import { createOperation } from "../../../proto/writeRequestCodec.js";
import { bytes } from "../../support/bytes.js";
import { drainCursor } from "../../support/modelStore.js";
import { decodedResults, machineOfVersion2, noLimits } from "../commands.js";
import { countCompares } from "./countCompares.js";

const keyCount = 4_000;
const toKey = (n: number): Uint8Array => bytes(String((n * 7_919) % keyCount).padStart(4, "0"));
const missing = { key: bytes("missing"), end: noBytes };

/** Returns the revision at which all keys exist. */
function fill(data: VersionedStore): number {
  data.enableRevisions();
  for (let n = 0; n < keyCount; n++) data.put(toKey(n), bytes("old"));
  return data.commit();
}

function deleteKeys(data: VersionedStore, from = 0, end = keyCount): void {
  for (let n = from; n < end; n++) data.delete(toKey(n));
}

/** Reads a missing key, and returns the number of steps that it spent on indexing. */
function countIndexingSteps(data: VersionedStore, revision: number): number {
  const cursor = data.range(missing, revision);
  let steps = 0;
  while (cursor.next() !== null) if (cursor.isIndexing) steps++;
  return steps;
}

/** Evaluates a read of one key, and returns the most key comparisons that one step made. */
function read(
  state: KeyValueState,
  key: Uint8Array,
  revision: number,
): { values: string[]; visitedKeys: number; maxCompares: number } {
  const output = new Output(writeResultEntry, () => true);
  const config = { state, revision, output, limits: noLimits, timeMs: 0, floor: 1, writer: null };
  const evaluation = new Evaluation({ ...config, maxPageBytes: Infinity });
  const operation = { ...createOperation(OperationKind.read), read: createRead(key) };
  const job = evaluation.run({ compares: [], operations: [operation], otherwise: [] });
  const compares = countCompares();
  let maxCompares = 0;
  for (;;) {
    const before = compares();
    const step = job.next();
    maxCompares = Math.max(maxCompares, compares() - before);
    if (step.done !== true) continue;
    expect(step.value).toBe(Outcome.ok);
    const values = decodedResults(output.results!)[0]!.entries.map(({ value }) => toLatin1(value));
    return { values, visitedKeys: evaluation.cost.keys, maxCompares };
  }
}

test("deletions are not indexed until they are read, not even after an earlier read", () => {
  const list = new SkipList();
  const revision = fill(list);
  const unpin = list.pin(revision, true);
  deleteKeys(list, 0, 10);
  expect(list.at(toKey(0), revision)).toBeDefined();
  unpin();
  list.pin(revision);
  const compares = countCompares();
  deleteKeys(list, 10);
  expect(compares()).toBeLessThan(3 * keyCount);
  expect(countIndexingSteps(list, revision)).toBeGreaterThan(10);
});

test("a read indexes only the deletions after its revision, and each of them once", () => {
  const list = new SkipList();
  const oldest = fill(list);
  deleteKeys(list, 0, keyCount / 2);
  list.commit();
  expect(countIndexingSteps(list, oldest)).toBeGreaterThan(10);
  deleteKeys(list, keyCount / 2, keyCount - 1);
  const recent = list.commit();
  deleteKeys(list, keyCount - 1);
  list.commit();
  expect(countIndexingSteps(list, recent)).toBe(0);
  const compares = countCompares();
  expect(countIndexingSteps(list, oldest)).toBeLessThanOrEqual(keyCount / keysPerStep + 1);
  expect(compares()).toBeGreaterThan(0);
  expect(countIndexingSteps(list, oldest)).toBe(0);
});

test("deletions cannot outrun a reader that has pinned its revision", () => {
  const list = new SkipList();
  const revision = fill(list);
  deleteKeys(list);
  list.pin(revision, true);
  const cursor = list.range({ key: toKey(0), end: noBytes }, revision);
  let found = cursor.next();
  for (let steps = 0; found === undefined && steps < 50; steps++) {
    for (let n = 0; n < 2 * keysPerStep; n++) {
      list.put(missing.key, noBytes);
      list.delete(missing.key);
    }
    list.commit();
    found = cursor.next();
  }
  expect(found && toLatin1(found.value)).toBe("old");
  expect(drainCursor(cursor)).toEqual([]);
});

test.each(["committed", "uncommitted"])(
  "a read indexes %s deletions in steps, which do not count as visited keys",
  (kind) => {
    const state = machineOfVersion2();
    const revision = fill(state.data);
    deleteKeys(state.data);
    if (kind === "committed") state.data.commit();
    const [first, second] = [read(state, toKey(1), revision), read(state, toKey(1), revision)];
    expect([first.values, second.values]).toEqual([["old"], ["old"]]);
    expect(first.maxCompares).toBeLessThan(20 * keysPerStep);
    expect(first.visitedKeys).toBe(second.visitedKeys);
  },
);

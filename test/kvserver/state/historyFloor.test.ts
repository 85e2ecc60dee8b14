import { expect, test } from "vitest";
import { KvStateMachine } from "../../../kvserver/state/kvStateMachine.js";
import { encodeHistoryEntry } from "../../../kvserver/state/log/entries.js";
import { restoreState } from "../../../kvserver/state/stateRestore.js";
import { snapshotState } from "../../../kvserver/state/stateSnapshot.js";
import { KiB, MiB, noBytes } from "../../../lib/bytes.js";
import { OperationKind } from "../../../proto/keyValue.js";
import { replicated } from "../../../proto/limits.js";
import { bytes } from "../../support/bytes.js";
import { createCommand, createWrite, machineOfVersion2, stateDigest } from "../commands.js";

const retention = { maxAgeMs: 1_000, maxBytes: MiB, limitBytes: 24 * KiB };
/** Enough writes to fill the history three times. */
const writes = 72;

function createMachine(): KvStateMachine {
  const machine = machineOfVersion2();
  machine.apply(encodeHistoryEntry(0, retention), 1);
  return machine;
}

/** Every fifth write deletes its key. @param restarts the writes after which the replica restarts from a snapshot. */
async function replica(restarts: readonly number[]): Promise<KvStateMachine> {
  let machine = createMachine();
  for (let index = 1; index <= writes; index++) {
    const key = bytes(`key${index % 4}`);
    const value = new Uint8Array(KiB).fill(index);
    const operation = index % 5 === 0 ? { kind: OperationKind.delete, key } : { key, value };
    machine.apply(createWrite({ operations: [operation] }), index);
    if (restarts.includes(index)) machine = await restoreState(snapshotState(machine));
  }
  return machine;
}

test("replicas retain the same history, even after restoring a snapshot", async () => {
  const first = await replica([]);
  const { revision, floor } = first.data;
  expect(floor).toBeGreaterThan(10);
  expect(floor).toBeLessThan(revision - 10);
  for (const restarts of [[5], [writes - 5], [5, writes / 2, writes - 1]]) {
    const other = await replica(restarts);
    expect([other.data.floor, other.retention]).toEqual([floor, retention]);
    expect(stateDigest(other)).toBe(stateDigest(first));
  }
});

test("a hash check detects a different floor", async () => {
  const [first, second] = [await replica([]), await replica([])];
  second.data.compact(second.data.floor + 1);
  expect(second.hashPart(noBytes).hash).not.toBe(first.hashPart(noBytes).hash);
});

test("small writes that copy a large value can't outrun the size limit", () => {
  const machine = createMachine();
  const key = bytes("key");
  machine.apply(createWrite({ operations: [{ key, value: new Uint8Array(10 * KiB) }] }), 2);
  const rewrite = createWrite({ operations: [{ key, keepValue: true }] });
  for (let index = 3; index < 1_000; index++) machine.apply(rewrite, index);
  expect(machine.data.memoryBytes).toBeLessThan(2 * MiB);
});

test("the history is bounded in C++-compatible mode, where the leader can't log a limit", () => {
  const machine = new KvStateMachine();
  const put = createCommand({ key: bytes("key"), value: new Uint8Array(50 * KiB) }, "boost");
  for (let index = 1; index < 350; index++) machine.apply(put, index);
  expect(machine.data.floor).toBeGreaterThan(1);
  expect(machine.data.historyBytes).toBeLessThanOrEqual(replicated.cppHistoryBytes);
});

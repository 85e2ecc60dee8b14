import { expect, test } from "vitest";
import type { KvStateMachine } from "../../../kvserver/state/stateMachine.js";
import { restoreState } from "../../../kvserver/state/stateRestore.js";
import { snapshotState } from "../../../kvserver/state/stateSnapshot.js";
import { OperationKind } from "../../../proto/keyValue.js";
import { replicated } from "../../../proto/limits.js";
import { bytes, createWrite, machineOfVersion2, stateDigest } from "../commands.js";

const valueBytes = 2 ** 20;
/** Enough writes to fill the history three times. */
const writes = (3 * replicated.maxHistoryBytes) / valueBytes;

/** Every fifth write deletes its key. */
function apply(machine: KvStateMachine, index: number): void {
  const key = bytes(`key${index % 4}`);
  const value = new Uint8Array(valueBytes).fill(index);
  const isDelete = index % 5 === 0;
  const operation = isDelete ? { kind: OperationKind.delete, key } : { key, value };
  machine.apply(createWrite({ operations: [operation] }), index);
}

/** @param restarts the indexes after which the replica restarts from its own snapshot. */
async function replica(restarts: readonly number[]): Promise<KvStateMachine> {
  let machine = machineOfVersion2();
  for (let index = 1; index <= writes; index++) {
    apply(machine, index);
    if (restarts.includes(index)) machine = await restoreState(snapshotState(machine));
  }
  return machine;
}

test.each([true, false])(
  "a snapshot stores the compacted revision (with history: %s)",
  async (withHistory) => {
    const machine = machineOfVersion2();
    for (let index = 1; index <= 4; index++) apply(machine, index);
    machine.data.compact(3);
    const { data } = await restoreState(snapshotState(machine, withHistory));
    expect([data.compactedRevision, data.changesFloor]).toEqual([3, withHistory ? 1 : 5]);
    data.compact(4);
    expect([data.compactedRevision, data.floor]).toEqual([4, withHistory ? 4 : 5]);
  },
);

test("replicas retain the same history, even after restoring a snapshot", async () => {
  const first = await replica([]);
  const { revision, floor } = first.data;
  expect(floor).toBeGreaterThan(10);
  expect(floor).toBeLessThan(revision);
  const digest = stateDigest(first);
  for (const restarts of [[5], [writes - 5], [5, writes / 2, writes - 1]]) {
    const other = await replica(restarts);
    expect([other.data.revision, other.data.floor]).toEqual([revision, floor]);
    expect(stateDigest(other)).toBe(digest);
  }
});

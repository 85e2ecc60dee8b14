/** Checks that a directory recovers to a state allowed by the durability guarantees. */

import assert from "node:assert/strict";
import type { StorageFs } from "../../../../lib/files/storageFs.js";
import type { RecoveredState } from "../../../../raft/persister/persister.js";
import { WalPersister } from "../../../../raft/persister/walPersister.js";
import { type Files, MemoryDisk } from "../../../support/memoryDisk.js";
import { describeLog, matches, nothing } from "../logModel.js";
import { directory, readSnapshot, save } from "../support.js";
import { openOptions, type Guarantees, stateAt } from "./workload.js";

/** Opens a directory, saves an entry, and opens the directory again. */
export async function checkState(files: Files, promised: Guarantees): Promise<void> {
  const disk = new MemoryDisk(files);
  const persister = await openAndCheck(disk.mount(), promised);
  const { hardState, snapshot, entries } = persister.recovered;
  const last = entries.at(-1)?.index ?? snapshot?.index ?? 0;
  const next = { index: last + 1, term: hardState.term + 1, command: new Uint8Array(24) };
  await save(persister, { hardState: { term: next.term, votedFor: 1 }, entries: [next] });
  // Torn records must not reappear once the log has grown past them.
  disk.kill();
  const grown = await WalPersister.open(directory, { ...openOptions(true), fs: disk.mount() });
  assert.equal(grown.recovered.hardState.term, next.term, "the next term");
  assert.deepEqual(
    grown.recovered.entries.map(({ index, term }) => [index, term]),
    [...entries, next].map(({ index, term }) => [index, term]),
    "the log after a further save",
  );
}

/** After recovery, the node relies on exactly the state that it read. */
export function exactly({ hardState, snapshot, entries }: RecoveredState): Guarantees {
  const state = { hardState, log: entries, base: snapshot ?? nothing.base };
  return { states: [state], snapshots: [snapshot] };
}

/** @throws AssertionError if acknowledged data is missing, or data appears that was never saved. */
export async function openAndCheck(
  fs: StorageFs,
  promised: Guarantees,
  at = directory,
): Promise<WalPersister> {
  const persister = await WalPersister.open(at, { ...openOptions(true), fs });
  const { hardState, snapshot, entries } = persister.recovered;
  const meta = promised.snapshots.find((one) => one?.index === snapshot?.index);
  assert.deepEqual(snapshot, meta, "an allowed snapshot");
  const state = promised.states.find((one) => matches(one, hardState, snapshot, entries));
  assert.ok(state !== undefined, `recovered: ${describeLog(hardState, snapshot, entries)}`);
  if (snapshot !== null) {
    const bytes = (await readSnapshot(persister)) ?? new Uint8Array();
    assert.equal(Buffer.compare(bytes, stateAt(snapshot)), 0, "the snapshot's state");
  }
  return persister;
}

import { setImmediate } from "node:timers/promises";
import { noBytes } from "../../lib/bytes.js";
import type { Change, Version } from "../mvcc/versionedStore.js";
import { SnapshotFormatError } from "../../cluster/rawStateMachine.js";
import { check, type SnapshotHeader, type VersionRecord } from "./snapshotRecords.js";
import { KvStateMachine } from "./kvStateMachine.js";
import { StateParser } from "./stateParser.js";

/** Bytes parsed before yielding to the event loop. */
const sliceBytes = 65_536;

/**
 * Builds a state machine from an encoded snapshot (see `stateSnapshot.ts`), supplied in chunks of any size.
 * @throws SnapshotFormatError, or any error thrown by `chunks`.
 */
export async function restoreState(
  chunks: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
): Promise<KvStateMachine> {
  const machine = new KvStateMachine();
  const { data, leases, sessions } = machine;
  const parser = new StateParser({
    header: (header) => begin(machine, header),
    access: (record) => machine.restoreAccess(record),
    lease: (lease) => rejectDuplicate(leases.restoreShared(lease), "lease"),
    session: (record) => rejectDuplicate(sessions.restore(record), "session"),
    change: (change) => data.restoreChange(toChange(change)),
    pair(pair) {
      const lease = leases.restoreReference(pair.reference);
      check(lease >= 0, "a key's lease");
      rejectDuplicate(data.restorePair(toVersion(pair, lease)), "key");
    },
  });
  for await (const chunk of chunks) {
    for (let at = 0; at < chunk.length; at += sliceBytes) {
      parser.push(chunk.subarray(at, at + sliceBytes));
      await setImmediate();
    }
  }
  parser.finish();
  return machine;
}

function begin(machine: KvStateMachine, header: SnapshotHeader): void {
  // Set the clock first: advancing it later would expire restored sessions that other replicas still have.
  machine.sessions.advanceClock(header.logTimeMs);
  machine.data.restoreHistory(header);
  machine.raiseVersion(header.clusterVersion);
  machine.setRetention(header.retention);
}

/** Avoids spread and rest syntax, which would take longer than storing the version. */
function toVersion(record: VersionRecord, lease: number): Version {
  const { key, value, createRevision, modRevision, version } = record;
  return { key, value, createRevision, modRevision, version, lease };
}

function toChange(before: VersionRecord): Change {
  const { reference } = before;
  const now = {
    key: before.key,
    value: noBytes,
    createRevision: 0,
    modRevision: Math.abs(reference),
    version: reference > 0 ? 1 : 0,
    lease: 0,
  };
  return { now, before: before.version === 0 ? null : toVersion(before, 0) };
}

function rejectDuplicate(isNew: boolean, what: string): void {
  if (!isNew) throw new SnapshotFormatError(`snapshot is corrupt: duplicate ${what}`);
}

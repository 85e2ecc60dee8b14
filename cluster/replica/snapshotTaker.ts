import { MiB } from "../../lib/bytes.js";
import type { Logger } from "../../lib/logger.js";
import { entryOverheadBytes } from "../../raft/core/index.js";
import { snapshotFits } from "../../raft/persister/diskReserve.js";
import type { DiskSpace } from "../../raft/persister/persister.js";
import type { Raft } from "../../raft/raft.js";
import type { ReplicaOptions } from "../options.js";
import type { RawSnapshot, RawStateMachine } from "../rawStateMachine.js";

/** Log growth since the last snapshot. */
export interface LogSinceSnapshot {
  readonly bytes: number;
  /** Each entry counts as at least one write. */
  readonly writes: number;
  /**
   * The size of that snapshot; 0 if there is none. It is capped at the state machine's size estimate at that time,
   * because a comparison with later estimates would otherwise suggest that the state has shrunk.
   */
  readonly snapshotBytes: number;
}

/** At this average size of a write or above, replaying the log is about as fast as loading a snapshot of equal size. */
const largeWriteBytes = 32_768;
/** Large writes or a backup may defer a snapshot until the log reaches this size. */
const deferredLogBytes = 256 * MiB;
/** An early snapshot needs this share of the usual log growth. A shorter log adds little to the time of a start. */
const earlyShare = 1 / 16;

/**
 * A snapshot is due when the log has grown by `snapshotLogBytes` and by the size of the previous snapshot (thesis
 * §5.1.2). A growing state then doubles between snapshots, so all of them together are at most twice its size.
 *
 * Large writes already keep the disk busy, so if the writes are large and the state is small, the snapshot waits
 * until the log is twice as large.
 */
export function snapshotIsDue(
  log: LogSinceSnapshot,
  stateBytes: number,
  space: DiskSpace,
  { snapshotLogBytes }: ReplicaOptions,
): boolean {
  if (snapshotLogBytes < 0) return false;
  // Only a snapshot frees the disk space of deleted data.
  if (space.isLow && log.snapshotBytes + log.bytes > 2 * stateBytes + MiB) return true;
  if (log.bytes < snapshotLogBytes) return false;
  const dueBytes = Math.min(log.snapshotBytes, stateBytes);
  // Do not let the log use up the space that the snapshot needs: it could then never be compacted.
  if (!snapshotFits(2 * stateBytes, space)) return log.bytes >= dueBytes / 2;
  if (log.bytes < dueBytes) return false;
  if (log.bytes < log.writes * largeWriteBytes) return true;
  return log.bytes >= Math.min(2 * stateBytes, deferredLogBytes);
}

interface LogSize {
  readonly bytes: number;
  readonly entries: number;
}

export interface SnapshotTakerConfig {
  readonly raft: Pick<Raft, "snapshot">;
  readonly options: ReplicaOptions;
  readonly log: Logger;
  readonly space: () => DiskSpace;
  /** Returns the size of all entries that have not been compacted. */
  readonly getStoredLog: () => LogSize;
  /** See `ReplicaServer.maySnapshot`. */
  readonly maySnapshot?: () => boolean;
}

/** Decides when to snapshot the state machine, and takes the snapshots. */
export class SnapshotTaker {
  readonly #config: SnapshotTakerConfig;
  #since = { bytes: 0, entries: 0, writes: 0, snapshotBytes: 0 };
  /** The machine's `writeCount` after the previous command. */
  #writeCount = 0;
  #isTaking = false;
  #isPostponed = false;
  /** The most recently opened state snapshot, which either log compaction or a backup is reading. */
  #snapshot: RawSnapshot | null = null;

  constructor(config: SnapshotTakerConfig) {
    this.#config = config;
  }

  /** Call this after each command. */
  applied(commandBytes: number, index: number, machine: RawStateMachine): void {
    this.#since.bytes += commandBytes + entryOverheadBytes;
    this.#since.entries++;
    const { writeCount = 0 } = machine;
    this.#since.writes += Math.max(1, writeCount - this.#writeCount);
    this.#writeCount = writeCount;
    this.takeIfDue(index, machine);
  }

  get isReading(): boolean {
    return this.#snapshot?.isOpen === true;
  }

  /** True while a snapshot is being written. */
  get isTaking(): boolean {
    return this.#isTaking;
  }

  /** Whether a snapshot would shorten the next start. It is optional, so it must not bring the disk near its reserve. */
  isEarlyDue(machine: RawStateMachine): boolean {
    const { snapshotLogBytes } = this.#config.options;
    const { freeBytes, resumeBytes } = this.#config.space();
    const stateBytes = machine.getSnapshotBytes("full");
    if (snapshotLogBytes < 0 || freeBytes < stateBytes + resumeBytes) return false;
    return this.#since.bytes >= earlyShare * Math.max(snapshotLogBytes, stateBytes);
  }

  /** No other snapshot may be in progress. */
  takeEarly(index: number, machine: RawStateMachine): void {
    // The previous snapshot is recent, so a lagging follower may also need the entries before that one.
    this.#take(index, machine, this.#config.getStoredLog());
  }

  takeIfDue(index: number, machine: RawStateMachine): void {
    const { options, space, maySnapshot } = this.#config;
    if (this.#isTaking) return;
    if (this.#since.bytes < options.snapshotLogBytes && !space().isLow) return;
    const stateBytes = machine.getSnapshotBytes("full");
    if (!this.#isPostponed && !snapshotIsDue(this.#since, stateBytes, space(), options)) return;
    if (this.isReading && !this.#backupTakesTooLong(stateBytes)) return;
    this.#snapshot?.close();
    if (this.#hasCapacity(stateBytes) && maySnapshot?.() !== false)
      this.#take(index, machine, this.#since);
  }

  /**
   * Opens a snapshot for a backup. Returns null while another snapshot is open. The caller must close
   * it. A backup that delays log compaction for too long is aborted.
   */
  snapshotForBackup(machine: RawStateMachine): RawSnapshot | null {
    if (this.isReading) return null;
    return (this.#snapshot = machine.snapshot("backup"));
  }

  /** Drops the reference to a state that is about to be replaced, so that its memory can be freed. */
  releaseState(): void {
    this.#snapshot = null;
  }

  /** Call this after the state machine has been restored from a snapshot. */
  restored(machine: RawStateMachine, bytes: number): void {
    const snapshotBytes = Math.min(bytes, machine.getSnapshotBytes("full"));
    this.#since = { bytes: 0, entries: 0, writes: 0, snapshotBytes };
  }

  /** Writes a snapshot to disk in the background, and keeps the end of the given part of the log. */
  #take(index: number, machine: RawStateMachine, { bytes, entries }: LogSize): void {
    const { raft, log, options } = this.#config;
    const snapshotBytes = machine.getSnapshotBytes("full");
    const snapshot = machine.snapshot("full");
    // Limit the entries that are kept before the snapshot: they take disk space, and each startup verifies them.
    const maxTrailingBytes = Math.max(options.snapshotLogBytes / 2, snapshotBytes / 4);
    const fitting = Math.floor(entries * Math.min(1, maxTrailingBytes / bytes));
    const trailing = this.#config.space().isLow ? 0 : Math.min(options.trailingEntries, fitting);
    this.#isTaking = true;
    this.#since = { bytes: 0, entries: 0, writes: 0, snapshotBytes };
    this.#snapshot = snapshot;
    raft
      .snapshot(index, measure(snapshot, this.#since), trailing)
      .catch((error: unknown) => log.error({ err: error }, "failed to take a snapshot"))
      .finally(() => {
        snapshot.close();
        this.#isTaking = false;
      });
  }

  #backupTakesTooLong(stateBytes: number): boolean {
    return this.#since.bytes > Math.max(deferredLogBytes, 2 * stateBytes);
  }

  /** A snapshot that fills the disk would stop the node, so it is postponed until there is enough free space. */
  #hasCapacity(bytes: number): boolean {
    const space = this.#config.space();
    const fits = snapshotFits(bytes, space);
    if (!fits && !this.#isPostponed)
      this.#config.log.warn({ ...space, bytes }, "not enough disk space for a snapshot");
    this.#isPostponed = !fits;
    return fits;
  }
}

/** Yields the chunks, and then records their size. An estimate that is too high would delay the next snapshot. */
async function* measure(
  { chunks }: RawSnapshot,
  since: { snapshotBytes: number },
): AsyncGenerator<Uint8Array> {
  let bytes = 0;
  for await (const chunk of chunks) {
    bytes += chunk.length;
    yield chunk;
  }
  since.snapshotBytes = Math.min(bytes, since.snapshotBytes);
}

import type { Logger } from "../../lib/logger.js";
import { entryOverheadBytes } from "../../raft/core/index.js";
import { snapshotFits } from "../../raft/persister/disk/diskReserve.js";
import type { DiskSpace } from "../../raft/persister/persister.js";
import type { Raft } from "../../raft/raft.js";
import type { ReplicaOptions } from "../options.js";
import type { RawSnapshot, RawStateMachine } from "./stateMachine.js";

/** Log growth since the last snapshot. */
export interface LogSinceSnapshot {
  readonly bytes: number;
  readonly entries: number;
}

/** Fraction of `snapshotLogBytes` that may be retained in the log after a snapshot. */
const trailingShare = 1 / 2;
/** At this average entry size or above, replaying the log is as fast as loading a snapshot of equal size. */
const largeEntryBytes = 32_768;

/**
 * A snapshot is due when the log has grown by `snapshotLogBytes` and by half the state size. The second condition
 * limits write amplification: without it, a 4 GB state would be rewritten for every 16 MiB of log.
 *
 * Large entries already keep the disk busy, so with them the snapshot is deferred until the log reaches twice the state
 * size. That is capped at `maxSnapshotLogBytes`, because the log is also held in memory.
 */
export function snapshotIsDue(
  log: LogSinceSnapshot,
  stateBytes: number,
  options: ReplicaOptions,
): boolean {
  const { snapshotLogBytes, maxSnapshotLogBytes } = options;
  if (snapshotLogBytes < 0 || log.bytes < snapshotLogBytes) return false;
  if (log.bytes < stateBytes / 2) return false;
  if (log.bytes < log.entries * largeEntryBytes) return true;
  return log.bytes >= Math.min(stateBytes * 2, maxSnapshotLogBytes);
}

/** A backup may delay the next snapshot until the log reaches this multiple of the state size. */
const backupStates = 2;

export interface SnapshotTakerConfig {
  readonly raft: Pick<Raft, "snapshot">;
  readonly options: ReplicaOptions;
  readonly log: Logger;
  readonly space: () => DiskSpace;
}

/** Decides when to snapshot the state machine, and takes the snapshots. */
export class SnapshotTaker {
  readonly #config: SnapshotTakerConfig;
  #since = { bytes: 0, entries: 0 };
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
    if (this.#isTaking || this.#since.bytes < this.#config.options.snapshotLogBytes) return;
    const stateBytes = machine.getSnapshotBytes("full");
    if (!snapshotIsDue(this.#since, stateBytes, this.#config.options)) return;
    if (this.#snapshot?.isOpen === true && !this.#backupTakesTooLong(stateBytes)) return;
    this.#snapshot?.close();
    if (this.#hasCapacity(stateBytes)) this.#take(index, machine.snapshot("full"));
  }

  /**
   * Opens a snapshot for a backup. Returns null while another snapshot is open. The caller must close
   * it. A backup that delays log compaction for too long is aborted.
   */
  snapshotForBackup(machine: RawStateMachine): RawSnapshot | null {
    if (this.#snapshot?.isOpen === true) return null;
    return (this.#snapshot = machine.snapshot("backup"));
  }

  /** Call this after the state machine has been replaced by an installed snapshot. */
  restart(): void {
    this.#since = { bytes: 0, entries: 0 };
  }

  /** Writes a snapshot to disk in the background. */
  #take(index: number, snapshot: RawSnapshot): void {
    const { raft, log, options } = this.#config;
    const { bytes, entries } = this.#since;
    const fitting = Math.floor((entries * options.snapshotLogBytes * trailingShare) / bytes);
    const trailing = Math.min(options.trailingEntries, fitting);
    this.#isTaking = true;
    this.#since = { bytes: 0, entries: 0 };
    this.#snapshot = snapshot;
    raft
      .snapshot(index, snapshot.chunks, trailing)
      .catch((error: unknown) => log.error({ err: error }, "failed to take a snapshot"))
      .finally(() => {
        snapshot.close();
        this.#isTaking = false;
      });
  }

  #backupTakesTooLong(stateBytes: number): boolean {
    const { maxSnapshotLogBytes } = this.#config.options;
    return this.#since.bytes > Math.max(maxSnapshotLogBytes, stateBytes * backupStates);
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

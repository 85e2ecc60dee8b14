import type { Logger } from "../../lib/logger.js";
import { replicated } from "../../proto/limits.js";
import { entryOverheadBytes } from "../../raft/core/index.js";
import { snapshotFits } from "../../raft/persister/disk/diskReserve.js";
import type { DiskSpace } from "../../raft/persister/persister.js";
import type { Raft } from "../../raft/raft.js";
import type { KvOptions } from "../../kvserver/options.js";
import type { KvStateMachine } from "../../kvserver/state/stateMachine.js";
import {
  snapshotState,
  snapshotBytes,
  type StateSnapshot,
} from "../../kvserver/state/stateSnapshot.js";

/** Log growth since the last snapshot. */
export interface LogSinceSnapshot {
  readonly bytes: number;
  readonly entries: number;
}

/** Fraction of `snapshotLogBytes` that may be retained in the log after a snapshot. */
const trailingShare = 1 / 2;
/** At this average entry size or above, replaying the log is as fast as loading a snapshot of equal size. */
const largeEntryBytes = 32_768;
/** A snapshot includes the history only if its size is at most this fraction of `maxHistoryBytes`. */
const writtenHistoryShare = 1 / 4;
/** Log growth after which a pending history-less snapshot is abandoned, as a multiple of `maxHistoryBytes`. */
const waitingHistories = 2;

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
  options: KvOptions,
): boolean {
  const { snapshotLogBytes, maxSnapshotLogBytes } = options;
  if (snapshotLogBytes < 0 || log.bytes < snapshotLogBytes) return false;
  if (log.bytes < stateBytes / 2) return false;
  if (log.bytes < log.entries * largeEntryBytes) return true;
  return log.bytes >= Math.min(stateBytes * 2, maxSnapshotLogBytes);
}

/** A backup may delay the next snapshot until the log reaches this multiple of the state size. */
const backupStates = 2;

/** A snapshot written without history, which has not yet replaced the previous one. */
interface WaitingSnapshot {
  readonly revision: number;
  readonly settle: (replaces: boolean) => void;
}

export interface SnapshotTakerConfig {
  readonly raft: Pick<Raft, "snapshot">;
  readonly options: KvOptions;
  readonly log: Logger;
  readonly space: () => DiskSpace;
}

/**
 * Decides when to snapshot the state machine, and takes the snapshots.
 *
 * The history can be rebuilt from the log, so a snapshot may omit it. Such a snapshot stays pending, and the
 * previous snapshot and its log are retained, until the history floor has passed it:
 *
 *     previous snapshot ..... pending snapshot ...... history floor ...... latest revision
 *
 * From then on, loading it and replaying the log restores the full history. With 24 MiB of history and few keys,
 * this reduces snapshot writes by 90%.
 */
export class SnapshotTaker {
  readonly #config: SnapshotTakerConfig;
  #since = { bytes: 0, entries: 0 };
  #isTaking = false;
  #isPostponed = false;
  #waiting: WaitingSnapshot | null = null;
  /** The most recently opened state snapshot, which either log compaction or a backup is reading. */
  #snapshot: StateSnapshot | null = null;
  /** True if the last history-less snapshot was abandoned because the history floor advanced too slowly. */
  #wasAbandoned = false;

  constructor(config: SnapshotTakerConfig) {
    this.#config = config;
  }

  /** Call this after each command. */
  applied(commandBytes: number, index: number, machine: KvStateMachine): void {
    this.#since.bytes += commandBytes + entryOverheadBytes;
    this.#since.entries++;
    if (this.#waiting !== null) this.#check(this.#waiting, machine);
    if (this.#isTaking) return;
    const { bytes, historyBytes } = machine.data;
    const hasHistory =
      this.#wasAbandoned || historyBytes <= replicated.maxHistoryBytes * writtenHistoryShare;
    const stateBytes = bytes + (hasHistory ? historyBytes : 0);
    if (!snapshotIsDue(this.#since, stateBytes, this.#config.options)) return;
    if (this.#snapshot?.isOpen === true && !this.#backupTakesTooLong(stateBytes)) return;
    this.#snapshot?.close();
    if (this.#hasCapacity(snapshotBytes(machine, hasHistory)))
      this.#take(index, machine, hasHistory);
  }

  /**
   * Opens a snapshot without history, for a backup. Returns null while another snapshot is open. The caller must close
   * it. A backup that delays log compaction for too long is aborted.
   */
  snapshotForBackup(machine: KvStateMachine): StateSnapshot | null {
    if (this.#snapshot?.isOpen === true) return null;
    return (this.#snapshot = snapshotState(machine, false));
  }

  /** Call this after the state machine has been replaced by an installed snapshot. */
  restart(): void {
    this.#since = { bytes: 0, entries: 0 };
    this.#waiting?.settle(false);
  }

  #check({ revision, settle }: WaitingSnapshot, { data }: KvStateMachine): void {
    if (data.floor >= revision) settle(true);
    else if (this.#since.bytes > replicated.maxHistoryBytes * waitingHistories) {
      this.#wasAbandoned = true;
      settle(false);
    }
  }

  /** Snapshots the state machine and writes the snapshot to disk in the background. */
  #take(index: number, machine: KvStateMachine, hasHistory: boolean): void {
    const { raft, log, options } = this.#config;
    const replaces = hasHistory ? undefined : this.#whenCompacted(machine.data.revision);
    const trailing = {
      maxEntries: hasHistory ? options.trailingEntries : 0,
      maxBytes: options.snapshotLogBytes * trailingShare,
    };
    this.#isTaking = true;
    this.#wasAbandoned = false;
    this.#since = { bytes: 0, entries: 0 };
    const snapshot = snapshotState(machine, hasHistory);
    this.#snapshot = snapshot;
    raft
      .snapshot(index, snapshot, trailing, replaces)
      .catch((error: unknown) => log.error({ err: error }, "failed to take a snapshot"))
      .finally(() => {
        snapshot.close();
        this.#isTaking = false;
      });
  }

  /** Resolves to true once the history is compacted up to `revision`, or to false if the snapshot is abandoned. */
  #whenCompacted(revision: number): Promise<boolean> {
    return new Promise((resolve) => {
      const settle = (replaces: boolean): void => {
        this.#waiting = null;
        resolve(replaces);
      };
      this.#waiting = { revision, settle };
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

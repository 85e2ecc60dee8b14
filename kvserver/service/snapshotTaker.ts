import type { Logger } from "../../lib/logger.js";
import { replicated } from "../../proto/limits.js";
import { entryOverheadBytes } from "../../raft/core/index.js";
import { snapshotFits } from "../../raft/persister/disk/diskReserve.js";
import type { DiskSpace } from "../../raft/persister/persister.js";
import type { Raft } from "../../raft/raft.js";
import type { KvOptions } from "../options.js";
import type { KvStateMachine } from "../state/stateMachine.js";
import { captureState, snapshotBytes, type StateCapture } from "../state/stateSnapshot.js";

/** What was applied since the last snapshot. */
export interface LogSinceSnapshot {
  readonly bytes: number;
  readonly entries: number;
}

/** The part of `snapshotLogBytes` that may stay in the log after a snapshot. */
const trailingShare = 1 / 2;
/** From this average size on, replaying the log is as fast as reading a snapshot of as many bytes. */
const largeEntryBytes = 32_768;
/** A snapshot holds the history if it has at most this part of `maxHistoryBytes`. */
const writtenHistoryShare = 1 / 4;
/** How long a snapshot without history may wait, in bytes of the log as a multiple of `maxHistoryBytes`. */
const waitingHistories = 2;

/**
 * Whether to take a snapshot: when the log since the last one has `snapshotLogBytes`, and half as many
 * bytes as the state. Otherwise a state of 4 GB would be written for every 16 MiB of log.
 *
 * Large entries keep the disk busy. With them a snapshot waits until the log has twice as many bytes as
 * the state, or `maxSnapshotLogBytes`, because the log is also held in memory.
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

/** A backup may hold up the next snapshot until the log has so many times the bytes of the state. */
const backupStates = 2;

/** A snapshot that was written without the history. */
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
 * Takes the snapshots of a state machine.
 *
 * The log has the changes of the history, too, so a snapshot need not repeat them. A snapshot without them
 * waits, and the last one and the log after it stay, until the history no longer reaches back to it:
 *
 *     last snapshot ......... this snapshot ......... floor of the history ...... newest revision
 *
 * From then on, a node that loads it and replays the log has the whole history again. With a history of
 * 24 MiB and few keys, this saves nine of ten bytes.
 */
export class SnapshotTaker {
  readonly #config: SnapshotTakerConfig;
  #since = { bytes: 0, entries: 0 };
  #isTaking = false;
  #isPutOff = false;
  #waiting: WaitingSnapshot | null = null;
  /** The state that is being read for a snapshot or a backup, or was read last. */
  #capture: StateCapture | null = null;
  /** The last snapshot has waited in vain, because the log grew and the data hardly changed. */
  #hasWaitedInVain = false;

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
      this.#hasWaitedInVain || historyBytes <= replicated.maxHistoryBytes * writtenHistoryShare;
    const stateBytes = bytes + (hasHistory ? historyBytes : 0);
    if (!snapshotIsDue(this.#since, stateBytes, this.#config.options)) return;
    if (this.#capture?.isOpen === true && !this.#backupTakesTooLong(stateBytes)) return;
    this.#capture?.close();
    if (this.#hasCapacity(snapshotBytes(machine, hasHistory)))
      this.#take(index, machine, hasHistory);
  }

  /**
   * The state without its history, for a backup. Null while a snapshot or another backup is being read. The
   * caller must close it. If that takes too long, the next snapshot closes it, and the backup has failed.
   */
  captureForBackup(machine: KvStateMachine): StateCapture | null {
    if (this.#capture?.isOpen === true) return null;
    return (this.#capture = captureState(machine, false));
  }

  /** Call this when another state has replaced that of the last `applied`. */
  restart(): void {
    this.#since = { bytes: 0, entries: 0 };
    this.#waiting?.settle(false);
  }

  #check({ revision, settle }: WaitingSnapshot, { data }: KvStateMachine): void {
    if (data.floor >= revision) settle(true);
    else if (this.#since.bytes > replicated.maxHistoryBytes * waitingHistories) {
      this.#hasWaitedInVain = true;
      settle(false);
    }
  }

  /** Captures the state as it is now, and writes it to disk while commands go on being applied. */
  #take(index: number, machine: KvStateMachine, hasHistory: boolean): void {
    const { raft, log, options } = this.#config;
    const replaces = hasHistory ? undefined : this.#forgottenUpTo(machine.data.revision);
    const trailing = {
      maxEntries: hasHistory ? options.trailingEntries : 0,
      maxBytes: options.snapshotLogBytes * trailingShare,
    };
    this.#isTaking = true;
    this.#hasWaitedInVain = false;
    this.#since = { bytes: 0, entries: 0 };
    const capture = captureState(machine, hasHistory);
    this.#capture = capture;
    raft
      .snapshot(index, capture, trailing, replaces)
      .catch((error: unknown) => log.error({ err: error }, "taking a snapshot failed"))
      .finally(() => {
        capture.close();
        this.#isTaking = false;
      });
  }

  /** Resolves with true when the history begins at `revision` or later. */
  #forgottenUpTo(revision: number): Promise<boolean> {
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

  /** A snapshot that fills the disk would stop the node, so the log grows until there is room. */
  #hasCapacity(bytes: number): boolean {
    const space = this.#config.space();
    const fits = snapshotFits(bytes, space);
    if (!fits && !this.#isPutOff)
      this.#config.log.warn({ ...space, bytes }, "no room for a snapshot");
    this.#isPutOff = !fits;
    return fits;
  }
}

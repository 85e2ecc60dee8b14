import { noBytes } from "../../lib/bytes.js";
import type { ApplyChan } from "../applyChan.js";
import type { CommandMsg, SnapshotMsg } from "../applyMsg.js";
import { parseClusterVersion } from "../core/clusterVersions.js";
import type { RaftLog } from "../core/raftLog.js";
import type { LogEntry, SnapshotMeta } from "../core/types.js";

function toCommandMsg(entry: LogEntry): CommandMsg {
  const { index, term, command, type } = entry;
  const message = {
    commandValid: true,
    snapshotValid: false,
    // Typed entries are internal to Raft, so their payload is hidden from the state machine.
    command: type === undefined ? command : noBytes,
    commandIndex: index,
    commandTerm: term,
  } as const;
  const clusterVersion = parseClusterVersion(entry);
  return clusterVersion ? { ...message, clusterVersion } : message;
}

/** Delivers committed entries and received snapshots to `applyChan`, exactly once and in log order. */
export class ApplyFeed {
  readonly #applyChan: ApplyChan;
  readonly #log: RaftLog;
  readonly #openSnapshot: SnapshotMsg["open"];
  #commitIndex = 0;
  #next = 1;
  /** The last included index of the latest snapshot that the state machine has opened. */
  #openedIndex = 0;

  constructor(applyChan: ApplyChan, log: RaftLog, openSnapshot: SnapshotMsg["open"]) {
    this.#applyChan = applyChan;
    this.#log = log;
    this.#openSnapshot = openSnapshot;
  }

  /** The index of the next entry to deliver. */
  get nextIndex(): number {
    return this.#next;
  }

  committed(index: number): void {
    this.#commitIndex = index;
  }

  /** Delivers committed entries until `applyChan` is full. */
  pump(): void {
    const applyChan = this.#applyChan;
    const log = this.#log;
    while (this.#next <= this.#commitIndex && applyChan.hasCapacity) {
      applyChan.push(toCommandMsg(log.entry(this.#next)));
      this.#next++;
    }
    applyChan.flush();
  }

  snapshot(meta: SnapshotMeta): void {
    this.#next = meta.index + 1;
    this.#commitIndex = Math.max(this.#commitIndex, meta.index);
    const message: SnapshotMsg = {
      commandValid: false,
      snapshotValid: true,
      snapshotIndex: meta.index,
      snapshotTerm: meta.term,
      open: async () => {
        const reader = await this.#openSnapshot();
        this.#openedIndex = reader.meta.index;
        return reader;
      },
    };
    this.#applyChan.push(message);
    this.#applyChan.flush();
  }

  /**
   * Returns true unless the state machine has already opened this snapshot or a newer one, which is possible because
   * `open` always returns the latest. In all other cases the snapshot must be installed before later entries apply.
   */
  needsSnapshot(index: number): boolean {
    return index > this.#openedIndex;
  }
}

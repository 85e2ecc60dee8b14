import { noBytes } from "../../lib/bytes.js";
import type { ApplyChan } from "../applyChan.js";
import type { CommandMsg, SnapshotMsg } from "../applyMsg.js";
import { clusterVersionOf } from "../core/clusterVersions.js";
import type { RaftLog } from "../core/raftLog.js";
import type { LogEntry, SnapshotMeta } from "../core/types.js";

function commandMsgOf(entry: LogEntry): CommandMsg {
  const { index, term, command, type } = entry;
  const message = {
    commandValid: true,
    snapshotValid: false,
    // Entries with a type are Raft's own.
    command: type === undefined ? command : noBytes,
    commandIndex: index,
    commandTerm: term,
  } as const;
  const clusterVersion = clusterVersionOf(entry);
  return clusterVersion ? { ...message, clusterVersion } : message;
}

/** Puts each committed entry into `applyChan` once and in order, and received snapshots in between. */
export class ApplyFeed {
  readonly #applyChan: ApplyChan;
  readonly #log: RaftLog;
  readonly #openSnapshot: SnapshotMsg["open"];
  #commitIndex = 0;
  #next = 1;
  /** The last entry of the newest snapshot that the state machine has opened. */
  #openedIndex = 0;

  constructor(applyChan: ApplyChan, log: RaftLog, openSnapshot: SnapshotMsg["open"]) {
    this.#applyChan = applyChan;
    this.#log = log;
    this.#openSnapshot = openSnapshot;
  }

  /** The next entry to put into `applyChan`. */
  get nextIndex(): number {
    return this.#next;
  }

  committed(index: number): void {
    this.#commitIndex = index;
  }

  /** Puts committed entries into `applyChan` while it has room. */
  pump(): void {
    const applyChan = this.#applyChan;
    const log = this.#log;
    while (this.#next <= this.#commitIndex && applyChan.hasCapacity) {
      applyChan.push(commandMsgOf(log.entry(this.#next)));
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
   * Whether the state machine needs the snapshot at `index`. It may have opened a newer one already, because `open`
   * always returns the newest. It must not leave out a snapshot before that: the entries after it would be applied to
   * an older state.
   */
  needsSnapshot(index: number): boolean {
    return index > this.#openedIndex;
  }
}

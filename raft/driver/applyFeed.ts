import { MiB, noBytes } from "../../lib/bytes.js";
import type { ApplyChan } from "../applyChan.js";
import type { CommandMsg, SnapshotMsg } from "../applyMsg.js";
import { parseClusterVersion } from "../core/clusterVersions.js";
import type { RaftLog } from "../core/raftLog.js";
import type { LogEntry, SnapshotMeta } from "../core/types.js";

/** Evicted entries are applied in slices of this size, with other I/O in between. */
const maxReadBytes = 1 * MiB;

export interface ApplySources {
  readonly log: RaftLog;
  readonly openSnapshot: SnapshotMsg["open"];
  /** See `Persister.readEntries`. The feed must be pumped after `done` has been called. */
  readonly readEntries: (
    from: number,
    through: number,
    maxBytes: number,
    done: (entries: readonly LogEntry[]) => void,
  ) => void;
}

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
  readonly #sources: ApplySources;
  /** Consecutive committed entries that were read from disk. Null while a read is in progress. */
  #fetched: readonly LogEntry[] | null = [];
  #commitIndex = 0;
  #next = 1;
  /** The last included index of the latest snapshot that the state machine has opened. */
  #openedIndex = 0;

  constructor(applyChan: ApplyChan, sources: ApplySources) {
    this.#applyChan = applyChan;
    this.#sources = sources;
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
    while (this.#next <= this.#commitIndex && applyChan.hasCapacity) {
      const { log } = this.#sources;
      const entry = this.#next >= log.tailIndex ? log.entry(this.#next) : this.#takeEvicted();
      if (entry === undefined) break;
      applyChan.push(toCommandMsg(entry));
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
        const reader = await this.#sources.openSnapshot();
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

  /** Returns the next entry if it has been read. Otherwise starts reading it, unless a read is in progress. */
  #takeEvicted(): LogEntry | undefined {
    const fetched = this.#fetched;
    if (fetched === null) return undefined;
    const entry = fetched[this.#next - (fetched[0]?.index ?? 0)];
    if (entry === undefined) {
      const { log, readEntries } = this.#sources;
      const through = Math.min(this.#commitIndex, log.tailIndex - 1);
      this.#fetched = null;
      readEntries(this.#next, through, maxReadBytes, (entries) => (this.#fetched = entries));
    } else if (entry === fetched.at(-1)) this.#fetched = [];
    return entry;
  }
}

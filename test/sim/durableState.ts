import type { CoreStart, LogEntry, HardState, SnapshotMeta } from "../../raft/core/index.js";

/** A snapshot of the simulated state machine, which consists of its hash at a log index. */
export interface SnapshotImage {
  readonly meta: SnapshotMeta;
  readonly hash: number;
}

/** A log write. Its parts are persisted in field order. */
export interface LogWrite {
  /** Discards the entire log and restarts it after this index. */
  readonly reset?: SnapshotMeta;
  readonly hardState?: HardState | null;
  /** Entries to append. Existing entries at or after the first index are truncated. */
  readonly entries?: readonly LogEntry[];
  /** Drops all entries up to this index. */
  readonly compactThrough?: number;
}

/** Notified of each change when it becomes durable. */
export interface DiskObserver {
  hardStateWritten(node: number, state: HardState): void;
  entryWritten(node: number, entry: LogEntry): void;
  /** Entries between `from` and `last` were replaced or removed. */
  logRewritten(from: number, last: number): void;
  snapshotWritten(node: number, image: SnapshotImage): void;
}

/** The persisted state of one node, which survives a crash. */
export class DurableState {
  readonly node: number;
  hardState: HardState = { term: 0, votedFor: -1 };
  snapshot: SnapshotImage | null = null;
  /** Index and term preceding the first log entry. */
  #base: SnapshotMeta = { index: 0, term: 0 };
  #entries: LogEntry[] = [];
  readonly #observer: DiskObserver;

  constructor(node: number, observer: DiskObserver) {
    this.node = node;
    this.#observer = observer;
  }

  get firstIndex(): number {
    return this.#base.index + 1;
  }

  get lastIndex(): number {
    return this.#base.index + this.#entries.length;
  }

  /** The term of the entry at `index` in the log, or -1. */
  term(index: number): number {
    if (index === this.#base.index) return this.#base.term;
    return this.#entries[index - this.#base.index - 1]?.term ?? -1;
  }

  /** Returns the entries from `from` through `through`; none if `from` is not in the log. */
  read(from: number, through = from): LogEntry[] {
    const { firstIndex } = this;
    return from < firstIndex
      ? []
      : this.#entries.slice(from - firstIndex, through + 1 - firstIndex);
  }

  /** Whether the log or the snapshot contains the entry with this index and term. */
  holds(index: number, term: number): boolean {
    return this.term(index) === term || (this.snapshot?.meta.index ?? 0) >= index;
  }

  apply({ reset, hardState, entries, compactThrough }: LogWrite): void {
    if (reset !== undefined) this.#reset(reset);
    if (hardState !== undefined && hardState !== null) {
      this.hardState = hardState;
      this.#observer.hardStateWritten(this.node, hardState);
    }
    if (entries !== undefined) this.#append(entries);
    if (compactThrough !== undefined) this.#compact(compactThrough);
  }

  writeSnapshot(image: SnapshotImage): void {
    if (image.meta.index <= (this.snapshot?.meta.index ?? 0)) return;
    this.snapshot = image;
    this.#observer.snapshotWritten(this.node, image);
  }

  /**
   * Returns the state after a restart. The log is discarded if it lacks the snapshot's last entry, which means that the
   * node crashed between saving the snapshot and resetting the log.
   * @param tailEntries how many entries are loaded into memory.
   */
  recover(tailEntries = Infinity): Omit<CoreStart, "configuration"> {
    const snapshot = this.snapshot?.meta ?? { index: 0, term: 0 };
    if (this.term(snapshot.index) !== snapshot.term) this.#reset(snapshot);
    const older = this.#entries.slice(0, Math.max(0, this.#entries.length - tailEntries));
    const recovered = {
      hardState: this.hardState,
      snapshot,
      entries: this.#entries.slice(older.length),
    };
    if (older.length === 0) return recovered;
    const terms = older.filter(({ term }, at) => term !== older[at - 1]?.term);
    const typed = older.filter(({ type }) => type !== undefined);
    return { ...recovered, evicted: { terms, typed, lastIndex: older.at(-1)!.index } };
  }

  #reset(meta: SnapshotMeta): void {
    this.#base = meta;
    this.#entries = [];
  }

  #append(entries: readonly LogEntry[]): void {
    const head = entries[0];
    if (head === undefined) return;
    if (head.index > this.lastIndex + 1 || head.index <= this.#base.index)
      throw new Error(
        `entry ${head.index} is outside the log range ${this.#base.index}..${this.lastIndex}`,
      );
    const { lastIndex } = this;
    this.#entries.length = head.index - this.#base.index - 1;
    for (const entry of entries) {
      this.#entries.push(entry);
      this.#observer.entryWritten(this.node, entry);
    }
    if (head.index <= lastIndex) this.#observer.logRewritten(head.index, lastIndex);
  }

  #compact(through: number): void {
    const term = this.term(through);
    if (through <= this.#base.index || term === -1) return;
    this.#entries.splice(0, through - this.#base.index);
    this.#base = { index: through, term };
  }
}

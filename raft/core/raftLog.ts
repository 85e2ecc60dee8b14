import { ClusterVersions, EntryType, firstVersion } from "./clusterVersions.js";
import { Configuration } from "./configuration.js";
import { invariant } from "./invariant.js";
import { LoggedValue } from "./loggedValue.js";
import { decodeMembers } from "./members.js";
import { PackedEntries } from "./packedEntries.js";
import type { CommitHint, LogEntry, SnapshotMeta } from "./types.js";

/** Estimated per-entry overhead on the wire and on disk, in bytes. */
export const entryOverheadBytes = 16;

export function entryBytes(entry: LogEntry): number {
  return entry.command.length + entryOverheadBytes;
}

interface Slice {
  readonly from: number;
  readonly entries: readonly LogEntry[];
}

const noSlice: Slice = { from: 0, entries: [] };

interface PendingSave {
  readonly id: number;
  /** The last index that this save makes durable. Lowered if the log is truncated in the meantime. */
  lastIndex: number;
  readonly bytes: number;
}

/**
 * The in-memory log after the compaction point, with its durable and commit indexes.
 *
 *     compacted | packed entries | recent entries           |
 *               | first ........... commit ........ last    |
 *               |         durable <= saving <= last         |
 *
 * Invariants: `first - 1 <= commitIndex <= lastIndex`. Only committed entries, which are immutable, are packed. Packing
 * is deferred until the next commit, by which time they have usually been applied.
 */
export class RaftLog {
  readonly versions: ClusterVersions;
  /** The configurations in the log. Each takes effect as soon as it is appended (Raft §6). */
  readonly configurations: LoggedValue<Configuration>;
  /** Used until the log or a snapshot contains a member list. */
  #firstConfiguration: Configuration;
  readonly #packed: PackedEntries;
  #recent: LogEntry[];
  #first: number;
  /** The term of the last compacted entry. */
  #termBefore: number;
  #durable: number;
  #saving: number;
  #saves: PendingSave[] = [];
  /** Total size of the entries in `#saves`. */
  #savingBytes = 0;
  #commit: number;
  #lastSlice = noSlice;

  /**
   * @param configuration used until the log contains a membership entry.
   * @param knownVersion see `CoreOptions`.
   */
  constructor(
    snapshot: SnapshotMeta,
    entries: readonly LogEntry[],
    configuration: Configuration,
    knownVersion = firstVersion.version,
  ) {
    this.versions = new ClusterVersions(snapshot, knownVersion);
    this.#firstConfiguration = configuration;
    const first = this.#getSnapshotConfiguration(snapshot);
    this.configurations = new LoggedValue(first.record.index, first);
    for (const entry of entries) if (entry.index > snapshot.index) this.#addTyped(entry);
    const head = entries[0];
    this.#recent = [...entries];
    this.#first = head === undefined ? snapshot.index + 1 : head.index;
    this.#termBefore = this.#first === snapshot.index + 1 ? snapshot.term : 0;
    this.#commit = snapshot.index;
    this.#durable = this.#first + entries.length - 1;
    this.#saving = this.#durable;
    this.#packed = new PackedEntries(this.#first);
    invariant(
      this.#first <= snapshot.index + 1 && this.lastIndex >= snapshot.index,
      () => `gap between log ${this.#first}..${this.lastIndex} and snapshot ${snapshot.index}`,
    );
    // If the log starts before the snapshot, the term preceding its first entry is unknown. Compact that entry, so that
    // its term becomes `#termBefore`.
    if (this.#first <= snapshot.index && this.#first > 1) this.compact(this.#first);
  }

  /** Replaces the configuration that applies until the log contains a member list. */
  setFirstConfiguration(configuration: Configuration): void {
    this.#firstConfiguration = configuration;
    if (this.configurations.newest.index === 0) this.configurations.restore(0, configuration);
  }

  get firstIndex(): number {
    return this.#first;
  }

  get lastIndex(): number {
    return this.#recentFrom + this.#recent.length - 1;
  }

  get lastTerm(): number {
    return this.#recent.at(-1)?.term ?? this.term(this.#recentFrom - 1);
  }

  get commitIndex(): number {
    return this.#commit;
  }

  /** The highest index that is durable on the local disk. */
  get durableIndex(): number {
    return this.#durable;
  }

  /** The last entry that is both committed and locally durable; undefined if there is none in the log. */
  get commitHint(): CommitHint | undefined {
    const index = Math.min(this.#commit, this.#durable);
    const term = this.term(index);
    return term > 0 ? { index, term } : undefined;
  }

  /** Returns true if all entries up to `index` are both committed and locally durable. */
  hasDurably(index: number): boolean {
    return index <= this.#commit && index <= this.#durable;
  }

  /** Returns the term of the entry at `index`, or -1 if it is compacted or does not exist. */
  term(index: number): number {
    if (index === this.#first - 1) return this.#termBefore;
    if (this.#packed.has(index)) return this.#packed.term(index);
    return this.#recent[index - this.#recentFrom]?.term ?? -1;
  }

  /** Raft §5.4.1: returns true if a log with this last entry is at least as up-to-date as this log. */
  isUpToDate(lastIndex: number, lastTerm: number): boolean {
    return lastTerm > this.lastTerm || (lastTerm === this.lastTerm && lastIndex >= this.lastIndex);
  }

  /** Returns the metadata for a snapshot at `index`, or null if that entry is not in the log. */
  metaAt(index: number): SnapshotMeta | null {
    const term = this.term(index);
    if (term < 0) return null;
    const clusterVersion = this.versions.at(index);
    const members = this.configurations.at(index).record;
    return {
      index,
      term,
      ...(clusterVersion.version > 1 && { clusterVersion }),
      ...(members.index > 0 && { members }),
    };
  }

  entry(index: number): LogEntry {
    if (this.#packed.has(index)) return this.#packed.entry(index);
    const entry = this.#recent[index - this.#recentFrom];
    invariant(
      entry !== undefined,
      () => `entry ${index} is out of range ${this.#first}..${this.lastIndex}`,
    );
    return entry;
  }

  /** Returns `entryBytes` of the entry at `index`, which must be in the log. */
  bytesAt(index: number): number {
    const packed = this.#packed;
    if (packed.has(index)) return packed.commandBytes(index) + entryOverheadBytes;
    return entryBytes(this.#recent[index - this.#recentFrom]!);
  }

  /**
   * Returns entries starting at `from`, within both limits, but at least one if any exists. The last result is cached,
   * so requests for the same range for other followers return the same array.
   */
  slice(from: number, maxEntries: number, maxBytes: number): readonly LogEntry[] {
    const end = this.#endOfSlice(from, maxEntries, maxBytes);
    const last = this.#lastSlice;
    if (last.from === from && last.entries.length === end - from) return last.entries;
    const entries = this.#range(from, end);
    this.#lastSlice = { from, entries };
    return entries;
  }

  append(entries: readonly LogEntry[]): void {
    for (const entry of entries) {
      invariant(
        entry.index === this.lastIndex + 1 && entry.term >= this.lastTerm,
        () =>
          `cannot append entry ${entry.index}/${entry.term} after ${this.lastIndex}/${this.lastTerm} (index/term)`,
      );
      if (entry.type !== undefined) this.#addTyped(entry);
      this.#recent.push(entry);
    }
  }

  /** Removes the entries from `from` onward because they conflict with the leader's log (Raft §5.3). */
  truncate(from: number): void {
    invariant(
      from > this.#commit,
      () => `cannot truncate at ${from}: the commit index is ${this.#commit}`,
    );
    this.#recent.length = from - this.#recentFrom;
    this.versions.truncate(from);
    this.configurations.truncate(from);
    this.#lastSlice = noSlice;
    this.#durable = Math.min(this.#durable, from - 1);
    this.#saving = Math.min(this.#saving, from - 1);
    // In-flight saves contain the truncated entries. They must not mark the replacement entries as durable, even if
    // those are identical.
    for (const save of this.#saves) save.lastIndex = Math.min(save.lastIndex, from - 1);
  }

  commitTo(index: number): void {
    invariant(
      index >= this.#commit && index <= this.lastIndex,
      () => `commit index ${index} is out of range ${this.#commit}..${this.lastIndex}`,
    );
    this.#pack(Math.min(this.#commit, this.#saving));
    this.#commit = index;
  }

  /** True if there are entries that `takeUnsaved` has not returned yet. */
  get hasUnsaved(): boolean {
    return this.#saving < this.lastIndex;
  }

  /** Returns the entries to persist. Call `saved` with the same ID once they are durable. */
  takeUnsaved(id: number): readonly LogEntry[] {
    const unsaved = this.#range(this.#saving + 1, this.lastIndex + 1);
    this.#saving = this.lastIndex;
    let bytes = 0;
    for (const entry of unsaved) bytes += entryBytes(entry);
    this.#saves.push({ id, lastIndex: this.lastIndex, bytes });
    this.#savingBytes += bytes;
    return unsaved;
  }

  /** Called when all saves up to `id` are durable. */
  saved(id: number): void {
    while (this.#saves.length > 0 && this.#saves[0]!.id <= id) {
      const save = this.#saves.shift()!;
      this.#durable = Math.max(this.#durable, save.lastIndex);
      this.#savingBytes -= save.bytes;
    }
  }

  /**
   * Returns the highest index that may be sent to followers. Later entries are held back while the pending local saves
   * before them exceed `maxBytes`.
   */
  lastSendable(maxBytes: number): number {
    if (this.#savingBytes <= maxBytes) return this.lastIndex;
    let bytes = 0;
    for (const save of this.#saves) {
      bytes += save.bytes;
      if (bytes > maxBytes) return save.lastIndex;
    }
    return this.lastIndex;
  }

  /** Discards the entries up to `index`, which a snapshot must cover. */
  compact(index: number): void {
    invariant(
      index <= this.#commit,
      () => `cannot compact at ${index}: the commit index is ${this.#commit}`,
    );
    if (index < this.#first) return;
    this.#termBefore = this.term(index);
    this.#recent = this.#recent.slice(Math.max(0, index + 1 - this.#recentFrom));
    this.#packed.dropBefore(index + 1);
    this.configurations.compact(index);
    this.#first = index + 1;
    this.#lastSlice = noSlice;
  }

  /** Replaces the entire log with a snapshot. */
  restore(snapshot: SnapshotMeta): void {
    invariant(
      snapshot.index > this.#commit,
      () => `snapshot ${snapshot.index} is not ahead of the commit index`,
    );
    this.versions.restore(snapshot);
    const configuration = this.#getSnapshotConfiguration(snapshot);
    this.configurations.restore(configuration.record.index, configuration);
    this.#recent = [];
    this.#packed.dropBefore(snapshot.index + 1);
    this.#first = snapshot.index + 1;
    this.#termBefore = snapshot.term;
    this.#commit = snapshot.index;
    this.#durable = snapshot.index;
    this.#saving = snapshot.index;
    this.#lastSlice = noSlice;
    for (const save of this.#saves) save.lastIndex = 0;
  }

  #getSnapshotConfiguration({ members }: SnapshotMeta): Configuration {
    return members === undefined ? this.#firstConfiguration : new Configuration(members);
  }

  /** @throws UnknownVersionError if this binary does not support the entry. */
  #addTyped(entry: LogEntry): void {
    this.versions.add(entry);
    if (entry.type !== EntryType.members) return;
    const record = { ...decodeMembers(entry.command), index: entry.index };
    this.configurations.set(entry.index, new Configuration(record));
  }

  /** Index of `recent[0]`. */
  get #recentFrom(): number {
    return this.#packed.nextIndex;
  }

  #endOfSlice(from: number, maxEntries: number, maxBytes: number): number {
    const maxEnd = Math.min(from + maxEntries, this.lastIndex + 1);
    let bytes = 0;
    for (let index = from; index < maxEnd; index++) {
      bytes += this.bytesAt(index);
      if (bytes > maxBytes && index > from) return index;
    }
    return maxEnd;
  }

  #range(from: number, end: number): LogEntry[] {
    const packed = this.#packed;
    const recentFrom = this.#recentFrom;
    const recent = this.#recent.slice(
      Math.max(0, from - recentFrom),
      Math.max(0, end - recentFrom),
    );
    if (from >= recentFrom) return recent;
    return packed.entries(from, Math.min(end, recentFrom)).concat(recent);
  }

  /** Packs recent entries up to `index`. */
  #pack(index: number): void {
    const count = index + 1 - this.#recentFrom;
    if (count <= 0) return;
    for (let place = 0; place < count; place++) this.#packed.add(this.#recent[place]!);
    this.#recent = this.#recent.slice(count);
  }
}

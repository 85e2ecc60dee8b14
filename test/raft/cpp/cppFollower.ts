import type { AppendEntries, AppendEntriesReply, LogEntry } from "../../../raft/core/index.js";
import { clampCommitIndex } from "../../../raft/cpp/maybeCppPeer.js";

/** Models a C++ follower, which crashes on requests that the original does not handle. */
export class CppFollower {
  /** The crash reason, or "" while running. */
  crashReason = "";
  commitIndex: number;
  /** The last index covered by the snapshot. */
  snapshotIndex = 0;
  /** All entries from index 1, including those covered by the snapshot. */
  readonly entries: LogEntry[];
  term = 0;

  constructor(entries: readonly LogEntry[] = [], commitIndex = 0) {
    this.entries = [...entries];
    this.commitIndex = commitIndex;
  }

  get lastIndex(): number {
    return this.entries.length;
  }

  takeSnapshot(): void {
    this.snapshotIndex = this.commitIndex;
  }

  /** A C++ node loses all state on restart. */
  restart(): void {
    this.entries.length = 0;
    this.commitIndex = 0;
    this.snapshotIndex = 0;
    this.term = 0;
  }

  append(request: AppendEntries): AppendEntriesReply {
    const { term, prevLogIndex, prevLogTerm, entries, leaderCommit } = clampCommitIndex(request);
    if (term < this.term) return this.#reply(false, -100);
    this.term = term;
    if (prevLogIndex > this.lastIndex) return this.#reply(false, this.lastIndex + 1);
    if (prevLogIndex < this.snapshotIndex) {
      this.crashReason = `entry ${prevLogIndex} is in the snapshot at ${this.snapshotIndex}`;
    }
    if (this.#termAt(prevLogIndex) !== prevLogTerm)
      return this.#reply(false, this.#firstOfConflict(prevLogIndex));
    for (const entry of entries) this.#take(entry);
    this.commitIndex = Math.max(this.commitIndex, Math.min(leaderCommit, this.lastIndex));
    return this.#reply(true, 0);
  }

  #termAt(index: number): number {
    return index === 0 ? 0 : this.entries[index - 1]!.term;
  }

  #firstOfConflict(prevLogIndex: number): number {
    const term = this.#termAt(prevLogIndex);
    let index = prevLogIndex;
    while (index > this.snapshotIndex && this.#termAt(index) === term) index--;
    return index + 1;
  }

  #take(entry: LogEntry): void {
    const present = this.entries[entry.index - 1];
    if (entry.index > this.lastIndex + 1) this.crashReason = "a gap";
    const sameTerm = present?.term === entry.term;
    if (sameTerm && Buffer.compare(present.command, entry.command) !== 0)
      this.crashReason = "other bytes";
    // Later entries are not truncated, regardless of their terms.
    this.entries[entry.index - 1] = entry;
  }

  #reply(success: boolean, updateNextIndex: number): AppendEntriesReply {
    return { type: "AppendEntriesReply", term: this.term, success, updateNextIndex };
  }
}

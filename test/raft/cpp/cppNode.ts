import {
  createTermQuery,
  type AppendEntries,
  type AppendEntriesReply,
  type LogEntry,
  type RequestVote,
  type RequestVoteReply,
} from "../../../raft/core/index.js";
import { clampCommitIndex } from "../../../raft/cpp/maybeCppPeer.js";
import { createLog, maxElectionTimeoutMs, minElectionTimeoutMs } from "../core/harness.js";

/** Models a C++ node. It crashes on requests that the original does not handle, and has no PreVote or CheckQuorum. */
export class CppNode {
  readonly id: number;
  role: "follower" | "candidate" | "leader" = "follower";
  /** The crash reason, or "" while running. */
  crashReason = "";
  commitIndex: number;
  /** The last index covered by the snapshot. */
  snapshotIndex = 0;
  /** All entries from index 1, including those covered by the snapshot. */
  readonly entries: LogEntry[];
  term: number;
  #votedFor = -1;
  #electionAt = 0;
  readonly #random: () => number;

  constructor(id: number, terms: readonly number[] = [], random = () => 0.5) {
    this.id = id;
    this.entries = createLog(terms);
    this.commitIndex = terms.length;
    this.term = this.lastTerm;
    this.#random = random;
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

  get lastTerm(): number {
    return this.entries.at(-1)?.term ?? 0;
  }

  isDue(now: number): boolean {
    return this.role !== "leader" && now >= this.#electionAt;
  }

  campaign(now: number): RequestVote {
    this.role = "candidate";
    this.term++;
    this.#votedFor = this.id;
    this.#resetTimer(now);
    return {
      ...createTermQuery(this.id),
      term: this.term,
      lastLogIndex: this.lastIndex,
      lastLogTerm: this.lastTerm,
      preVote: false,
    };
  }

  meet(term: number): void {
    if (term > this.term) this.#votedFor = -1;
    this.term = term;
    this.role = "follower";
  }

  received(term: number, now: number): void {
    if (term < this.term) return;
    this.meet(term);
    this.#resetTimer(now);
  }

  vote(request: RequestVote, now: number): RequestVoteReply {
    if (request.term > this.term) this.meet(request.term);
    const upToDate =
      request.lastLogTerm > this.lastTerm ||
      (request.lastLogTerm === this.lastTerm && request.lastLogIndex >= this.lastIndex);
    const free = this.#votedFor === -1 || this.#votedFor === request.from;
    const voteGranted = request.term === this.term && upToDate && free;
    if (voteGranted) {
      this.#votedFor = request.from;
      this.#resetTimer(now);
    }
    return { type: "RequestVoteReply", term: this.term, voteGranted, voteState: 0 };
  }

  #resetTimer(now: number): void {
    const spread = maxElectionTimeoutMs - minElectionTimeoutMs;
    this.#electionAt = now + minElectionTimeoutMs + this.#random() * spread;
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

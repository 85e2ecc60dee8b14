import { SplitBrainError } from "../../lib/splitBrainError.js";
import type { Members } from "./members.js";
import type { RaftLog } from "./raftLog.js";
import { findFork } from "./termHistory.js";
import type { AppendEntries, LogEntry } from "./types.js";

export interface AppendResult {
  readonly success: boolean;
  /** On success, the highest index known to match the leader's log. */
  readonly matchIndex: number;
  /** On rejection, the next index that the leader should send. */
  readonly updateNextIndex: number;
}

/**
 * The receiver side of AppendEntries (Raft Figure 2, §5.3). Entries are truncated only on a conflict, so that a delayed
 * request cannot remove entries that newer requests appended.
 *
 * Committed entries are identical in every later leader's log (Leader Completeness, Raft §5.4.3), so entries before
 * `commitIndex` are not compared.
 */
export function appendToLog(log: RaftLog, request: AppendEntries): AppendResult {
  const lastOfRequest = request.prevLogIndex + request.entries.length;
  if (lastOfRequest <= log.commitIndex)
    return { success: true, matchIndex: lastOfRequest, updateNextIndex: 0 };
  if (request.prevLogIndex >= log.commitIndex && !matches(log, request)) {
    return { success: false, matchIndex: 0, updateNextIndex: backtrack(log, request.prevLogIndex) };
  }
  if (!appendNew(log, request.entries)) {
    return { success: false, matchIndex: 0, updateNextIndex: log.commitIndex + 1 };
  }
  // Local entries beyond the end of the request may still conflict with the leader's log.
  log.commitTo(Math.max(log.commitIndex, Math.min(request.leaderCommit, lastOfRequest)));
  return { success: true, matchIndex: lastOfRequest, updateNextIndex: 0 };
}

function matches(log: RaftLog, request: AppendEntries): boolean {
  return log.term(request.prevLogIndex) === request.prevLogTerm;
}

/**
 * Skips entries that are already present, truncates the log at the first conflict, and appends the rest. Returns false,
 * leaving the log unchanged, if terms would decrease, which a correct leader never causes.
 */
function appendNew(log: RaftLog, entries: readonly LogEntry[]): boolean {
  let start = 0;
  while (start < entries.length) {
    const { index, term } = entries[start]!;
    if (index > log.commitIndex && log.term(index) !== term) break;
    start++;
  }
  if (start === entries.length) return true;
  const { index, term } = entries[start]!;
  if (term < log.term(index - 1)) return false;
  if (index <= log.lastIndex) log.truncate(index);
  log.append(start === 0 ? entries : entries.slice(start));
  return true;
}

/**
 * Computes the rejection hint (Raft §5.3). If the log is too short, the hint is `lastIndex + 1`. Otherwise it is the
 * first uncommitted index of the conflicting term, so that the leader skips the whole term.
 */
function backtrack(log: RaftLog, prevLogIndex: number): number {
  if (prevLogIndex > log.lastIndex) return log.lastIndex + 1;
  const term = log.term(prevLogIndex);
  let index = prevLogIndex;
  while (index > log.commitIndex + 1 && log.term(index - 1) === term) index--;
  return index;
}

/**
 * Compares an entry of the current leader with the committed part of `log`. They can differ only if a data directory
 * was rolled back or copied, or if a C++ node has helped to elect a leader that lacks entries which it had
 * acknowledged. Carrying on would then splice two histories.
 * @throws SplitBrainError
 */
export function checkCommitted(log: RaftLog, index: number, term: number): void {
  if (index > log.commitIndex || term <= 0) return;
  const own = log.term(index);
  // The term of a compacted entry is unknown, but terms never decrease.
  if (own === -1 ? term <= log.term(log.firstIndex - 1) : term === own) return;
  throw new SplitBrainError(
    `the leader has an entry of term ${term} at index ${index}, where this node has committed another one`,
  );
}

/**
 * Like `checkCommitted`, for the terms in a member list of the leader. A follower gets the newest list before any other
 * entry, because the leader starts probing at the first entry of its term.
 * @param through the leader's last index for which the list is known to apply.
 */
export function checkTerms(log: RaftLog, { terms = [] }: Members, through: number): void {
  const ours = log.configurations.newest.value.record.terms ?? [];
  const index = findFork(ours, terms, Math.min(log.commitIndex, through));
  if (index === undefined) return;
  throw new SplitBrainError(
    `the leader's log and this node's have different origins at index ${index}`,
  );
}

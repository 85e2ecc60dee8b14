import type { RaftLog } from "./raftLog.js";
import type { AppendEntries, LogEntry } from "./types.js";

export interface AppendResult {
  readonly success: boolean;
  /** On success, the index of the last entry that is known to be the same in the leader's log. */
  readonly matchIndex: number;
  /** On refusal, the index from which the leader should send next. */
  readonly updateNextIndex: number;
}

/**
 * The receiver's part of AppendEntries (Raft Figure 2, §5.3). Entries are removed only if they conflict
 * with the leader's: an old request that arrives late must not remove entries that newer requests added.
 *
 * Committed entries are the same in the log of every later leader (Leader Completeness, Raft §5.4.3), so
 * nothing before `commitIndex` is compared.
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
  // Entries of this log after the request's last one may still conflict with the leader's.
  log.commitTo(Math.max(log.commitIndex, Math.min(request.leaderCommit, lastOfRequest)));
  return { success: true, matchIndex: lastOfRequest, updateNextIndex: 0 };
}

function matches(log: RaftLog, request: AppendEntries): boolean {
  return log.term(request.prevLogIndex) === request.prevLogTerm;
}

/**
 * Skips entries that the log has, truncates the log at the first conflict, and appends the rest. Returns
 * false, and changes nothing, if the terms in the log would decrease: no correct leader causes that.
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
 * The index from which the leader should send next (Raft §5.3). If this log is too short, that is its
 * end. Otherwise it is the first uncommitted entry of the term that conflicts, which skips the whole term.
 */
function backtrack(log: RaftLog, prevLogIndex: number): number {
  if (prevLogIndex > log.lastIndex) return log.lastIndex + 1;
  const term = log.term(prevLogIndex);
  let index = prevLogIndex;
  while (index > log.commitIndex + 1 && log.term(index - 1) === term) index--;
  return index;
}

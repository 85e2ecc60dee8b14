import { isCount } from "../../lib/bytes.js";
import { clusterIdBytes } from "../core/clusterVersions.js";
import type { AppendEntries, InstallSnapshot, RequestVote } from "../core/types.js";

/*
 * Each function returns what is wrong with a request of another node, or null. So a broken request can't
 * violate an invariant of the core. Who may send a request is checked in `RaftService`.
 */

/**
 * Each election raises the term by one, so a cluster needs centuries for so many terms. A message with a
 * higher term is broken or forged. If nodes took such terms over, terms could reach the largest safe
 * integer, and no election would be possible any more.
 */
const maxTermJump = 2 ** 32;

/** Checks the term of a request or a reply. */
export function checkTerm(term: number, ownTerm: number): string | null {
  if (term <= ownTerm + maxTermJump) return null;
  return `term ${term} is implausible: this node is in term ${ownTerm}`;
}

/** The node that received a request: `Raft`. */
interface Receiver {
  readonly id: number;
  readonly term: number;
}

function checkSender(from: number, term: number, receiver: Receiver): string | null {
  const wrongTerm = checkTerm(term, receiver.term);
  if (wrongTerm !== null) return wrongTerm;
  return from === receiver.id ? `node ${from} is this node: two nodes run under one id` : null;
}

export function checkAppendEntries(request: AppendEntries, receiver: Receiver): string | null {
  const { term, prevLogIndex, prevLogTerm, entries, leaderCommit } = request;
  if (![term, prevLogIndex, prevLogTerm, leaderCommit].every(isCount))
    return "a term or an index is negative or too large";
  let lastTerm = prevLogTerm;
  for (let i = 0; i < entries.length; i++) {
    const entry = entries[i]!;
    if (entry.index !== prevLogIndex + 1 + i)
      return `entry ${entry.index} stands where ${prevLogIndex + 1 + i} belongs`;
    if (!isCount(entry.term) || entry.term < lastTerm || entry.term > term)
      return `entry ${entry.index} has term ${entry.term} after ${lastTerm} in a request of ${term}`;
    lastTerm = entry.term;
  }
  return checkSender(request.from, term, receiver);
}

export function checkRequestVote(request: RequestVote, receiver: Receiver): string | null {
  const { term, lastLogIndex, lastLogTerm } = request;
  if (![term, lastLogIndex, lastLogTerm].every(isCount))
    return "a term or an index is negative or too large";
  return checkSender(request.from, term, receiver);
}

export function checkInstallSnapshot(request: InstallSnapshot, receiver: Receiver): string | null {
  const { term, lastIncludedIndex, lastIncludedTerm, offset, totalSize } = request;
  if (![term, lastIncludedIndex, lastIncludedTerm, offset, totalSize].every(isCount))
    return "a term, an index or a size is negative or too large";
  if (lastIncludedIndex === 0 || lastIncludedTerm > term)
    return `a snapshot can't end at ${lastIncludedIndex}/${lastIncludedTerm} in term ${term}`;
  if (request.clusterVersion && request.clusterVersion.id.length !== clusterIdBytes)
    return "the id of the cluster has the wrong length";
  return checkSender(request.from, term, receiver);
}

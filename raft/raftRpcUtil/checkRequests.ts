import { isCount } from "../../lib/bytes.js";
import { clusterIdBytes } from "../core/clusterVersions.js";
import type { AppendEntries, InstallSnapshot, RequestVote } from "../core/types.js";

/*
 * Validates peer requests so that malformed input cannot violate the core's invariants. Each function returns an error
 * message, or null if the request is valid. `RaftService` authenticates the sender.
 */

/**
 * Maximum plausible term increase; this many elections would take centuries. A larger jump indicates a corrupt or
 * forged message, which could push the term to the maximum safe integer and make elections impossible.
 */
const maxTermJump = 2 ** 32;

/** Checks the term of a request or a reply. */
export function checkTerm(term: number, ownTerm: number): string | null {
  if (term <= ownTerm + maxTermJump) return null;
  return `term ${term} is implausible: this node is in term ${ownTerm}`;
}

/** The receiving node. Implemented by `Raft`. */
interface Receiver {
  readonly id: number;
  readonly term: number;
}

function checkSender(from: number, term: number, receiver: Receiver): string | null {
  const wrongTerm = checkTerm(term, receiver.term);
  if (wrongTerm !== null) return wrongTerm;
  return from === receiver.id
    ? `duplicate node ID ${from}: the sender has the same ID as this node`
    : null;
}

export function checkAppendEntries(request: AppendEntries, receiver: Receiver): string | null {
  const { term, prevLogIndex, prevLogTerm, entries, leaderCommit } = request;
  if (![term, prevLogIndex, prevLogTerm, leaderCommit].every(isCount))
    return "term or index out of range";
  let lastTerm = prevLogTerm;
  for (let i = 0; i < entries.length; i++) {
    const entry = entries[i]!;
    if (entry.index !== prevLogIndex + 1 + i)
      return `entries are not contiguous: got index ${entry.index}, expected ${prevLogIndex + 1 + i}`;
    if (!isCount(entry.term) || entry.term < lastTerm || entry.term > term)
      return `entry ${entry.index} has term ${entry.term}, expected ${lastTerm} to ${term}`;
    lastTerm = entry.term;
  }
  return checkSender(request.from, term, receiver);
}

export function checkRequestVote(request: RequestVote, receiver: Receiver): string | null {
  const { term, lastLogIndex, lastLogTerm } = request;
  if (![term, lastLogIndex, lastLogTerm].every(isCount)) return "term or index out of range";
  return checkSender(request.from, term, receiver);
}

export function checkInstallSnapshot(request: InstallSnapshot, receiver: Receiver): string | null {
  const { term, lastIncludedIndex, lastIncludedTerm, offset, totalSize } = request;
  if (![term, lastIncludedIndex, lastIncludedTerm, offset, totalSize].every(isCount))
    return "term, index or size out of range";
  if (lastIncludedIndex === 0 || lastIncludedTerm > term)
    return `invalid last included index/term ${lastIncludedIndex}/${lastIncludedTerm} for a snapshot sent in term ${term}`;
  if (request.clusterVersion && request.clusterVersion.id.length !== clusterIdBytes)
    return "invalid cluster ID length";
  return checkSender(request.from, term, receiver);
}

import { EntryType } from "../../../../raft/core/clusterVersions.js";
import type {
  LogEntry,
  OutgoingRequest,
  Ready,
  Reply,
  RequestVote,
  SnapshotMeta,
} from "../../../../raft/core/index.js";
import { decodeMembers, type Members } from "../../../../raft/core/members.js";

/** Formats a core's input and output for the scripts. */

export function formatPosition({
  index,
  term,
}: {
  readonly index: number;
  readonly term: number;
}): string {
  return `${index}/${term}`;
}

export function entriesText(entries: readonly LogEntry[]): string {
  return entries.map((entry) => formatPosition(entry) + commandText(entry)).join(" ");
}

function commandText({ command, type }: LogEntry): string {
  if (type === EntryType.members) return `:${membersText(decodeMembers(command))}`;
  if (type === EntryType.clusterVersion) return `:version ${command[0]}`;
  return command.length === 0 ? "" : `:${new TextDecoder().decode(command)}`;
}

/** Uses the syntax of the `members` command. Old voters follow "|". */
function membersText({ members, oldVoters }: Members): string {
  const texts = members.map(({ id, role, becomesVoter, replaces }) => {
    if (role === "leaving") return `(${id})`;
    if (role === "voter") return `${id}`;
    return becomesVoter === true ? `${id}+${replaces ?? ""}` : `${id}-`;
  });
  const old = oldVoters.length === 0 ? "" : ` | ${oldVoters.join(" ")}`;
  return `members ${texts.join(" ")}${old}`;
}

export function requestText(out: OutgoingRequest): string {
  const { request } = out;
  if (request.type === "RequestVote") return voteText(request);
  if (request.type === "TimeoutNow") return `TimeoutNow term ${request.term}`;
  const { term, prevLogIndex, prevLogTerm, entries, leaderCommit, admits } = request;
  const after = formatPosition({ index: prevLogIndex, term: prevLogTerm });
  const what = entries.length === 0 ? "" : ` [${entriesText(entries)}]`;
  const round =
    "context" in out && out.context.readRound > 0 ? ` round ${out.context.readRound}` : "";
  return `AppendEntries term ${term} after ${after}${what} commit ${leaderCommit}${round}${admits === undefined ? "" : ", admitted"}`;
}

function voteText({ preVote, term, lastLogIndex, lastLogTerm, leadershipTransfer }: RequestVote) {
  const last = formatPosition({ index: lastLogIndex, term: lastLogTerm });
  const transfer = leadershipTransfer ? " for a transfer" : "";
  return `${preVote ? "PreVote" : "RequestVote"} term ${term} last ${last}${transfer}`;
}

export function replyText(reply: Reply): string {
  const { type, term } = reply;
  if (type === "TimeoutNowReply") return `${type} term ${term}`;
  if (type === "RequestVoteReply")
    return `${type} term ${term} ${reply.voteGranted ? "granted" : "rejected"}`;
  if (type === "InstallSnapshotReply")
    return `${type} term ${term} ${reply.accepted ? "accepted" : "rejected"}`;
  const hint = reply.updateNextIndex > 0 ? `, next ${reply.updateNextIndex}` : "";
  const joins = reply.joining === undefined ? "" : ", joining";
  return `${type} term ${term} ${reply.success ? "accepted" : `rejected${hint}`}${joins}`;
}

export function snapshotText(term: number, meta: SnapshotMeta): string {
  const members = meta.members === undefined ? "" : `, ${membersText(meta.members)}`;
  return `InstallSnapshot term ${term} at ${formatPosition(meta)}${members}`;
}

/** Formats the local effects of a `Ready`. Messages are formatted separately. */
export function readyText(id: number, ready: Ready, appliedBefore: number): string[] {
  const lines: string[] = [];
  const { softState, hardState, entries, saveId, snapshot, commitIndex, reads, readsLost } = ready;
  if (softState !== null) {
    const leader = softState.leader === -1 ? "none" : softState.leader;
    lines.push(`${id} is ${softState.role}, term ${softState.term}, leader ${leader}`);
  }
  if (saveId !== 0) {
    const parts: string[] = [];
    if (snapshot !== null) parts.push(`log reset to ${formatPosition(snapshot)}`);
    if (hardState !== null) {
      const vote = hardState.votedFor === -1 ? "none" : hardState.votedFor;
      parts.push(`term ${hardState.term} vote ${vote}`);
    }
    if (entries.length > 0) parts.push(entriesText(entries));
    lines.push(`${id} save ${saveId}: ${parts.join(", ")}`);
  }
  if (commitIndex > appliedBefore) lines.push(`${id} commits ${commitIndex}`);
  for (const { round, index } of reads)
    lines.push(`${id} serves reads of round ${round} at ${index}`);
  if (readsLost) lines.push(`${id} fails its pending reads`);
  return lines;
}

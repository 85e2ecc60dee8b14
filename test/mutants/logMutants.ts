import type { Mutant } from "./mutant.js";

const core = "raft/core/raftCore.ts";
const leader = "raft/core/leader.ts";
const follower = "raft/core/follower.ts";
const progress = "raft/core/progress.ts";
const layer = "core";

/** Replication and commitment. */
export const logMutants: readonly Mutant[] = [
  {
    name: "no conflict truncation",
    breaks: "§5.3: a follower acknowledges entries, but keeps its own conflicting ones",
    layer,
    file: follower,
    from: "if (index <= log.lastIndex) log.truncate(index);",
    to: "if (index <= log.lastIndex) return true;",
  },
  {
    name: "truncation without a conflict",
    breaks: "a delayed AppendEntries truncates entries that were already acknowledged",
    layer,
    file: follower,
    from: "if (start === entries.length) return true;",
    to: "if (start === entries.length) {\n    const end = Math.max(log.commitIndex, entries.at(-1)?.index ?? log.lastIndex);\n    if (end < log.lastIndex) log.truncate(end + 1);\n    return true;\n  }",
  },
  {
    name: "previous term unchecked",
    breaks:
      "§5.3: a follower checks that it has an entry at prevLogIndex, but not the entry's term",
    layer,
    file: follower,
    from: "return log.term(request.prevLogIndex) === request.prevLogTerm;",
    to: "return log.term(request.prevLogIndex) >= 0;",
  },
  {
    name: "commit beyond what was sent",
    breaks: "a follower commits up to leaderCommit, beyond the entries that the request verified",
    layer,
    file: follower,
    from: "Math.min(request.leaderCommit, lastOfRequest)",
    to: "Math.min(request.leaderCommit, log.lastIndex)",
  },
  {
    name: "commit of an older term by counting",
    breaks: "§5.4.2, Figure 8: entries of older terms are committed when a majority has them",
    layer,
    file: leader,
    from: "return index > this.#log.commitIndex && this.#log.term(index) === this.term ? index : 0;",
    to: "return index > this.#log.commitIndex ? index : 0;",
  },
  {
    name: "commit by acknowledgement count",
    breaks: "the leader commits its whole log once a majority has replied to any recent request",
    layer,
    file: leader,
    from: "const index = this.#quorumValue(this.#log.durableIndex, (follower) => follower.matchIndex);",
    to: "const since = this.#heartbeatAt - this.#options.heartbeatMs;\n    const isResponsive = this.#followers.filter(({ ackedSentAt }) => ackedSentAt >= since);\n    const index = 2 * (isResponsive.length + 1) > this.#configuration.votersWithout(-1).length ? this.#log.durableIndex : 0;",
  },
  {
    name: "heartbeat acknowledges everything",
    breaks: "a heartbeat reply acknowledges every entry sent so far",
    layer,
    file: progress,
    from: "if (context.lastIndex > this.matchIndex) this.matchIndex = context.lastIndex;",
    to: "this.matchIndex = Math.max(this.matchIndex, context.lastIndex, this.nextIndex - 1);",
  },
  {
    name: "leader counts unpersisted entries",
    breaks: "the leader counts itself toward the quorum for entries that it has not persisted",
    layer,
    file: leader,
    from: "const index = this.#quorumValue(this.#log.durableIndex, (follower) => follower.matchIndex);",
    to: "const index = this.#quorumValue(this.#log.lastIndex, (follower) => follower.matchIndex);",
  },
  {
    name: "acknowledgement before it is on disk",
    breaks: "a follower acknowledges entries before they are persisted",
    layer,
    file: core,
    from: "const unsaved = this.#hardStateUnsaved || result.matchIndex > this.log.durableIndex;",
    to: "const unsaved = this.#hardStateUnsaved;",
  },
  {
    name: "term revealed before it is on disk",
    breaks: "the AppendEntries reply is sent before a new term is persisted",
    layer,
    file: core,
    from: "const unsaved = this.#hardStateUnsaved || result.matchIndex > this.log.durableIndex;",
    to: "const unsaved = result.matchIndex > this.log.durableIndex;",
  },
  {
    name: "superseded save counts (ABA)",
    breaks: "completing a save of since-truncated entries acknowledges their replacements",
    layer,
    file: "raft/core/raftLog.ts",
    from: "for (const save of this.#saves) save.lastIndex = Math.min(save.lastIndex, from - 1);",
    to: "",
  },
  {
    name: "packed before it is committed",
    breaks:
      "uncommitted entries are packed into immutable blocks, although a conflict may replace them",
    layer,
    file: "raft/core/raftLog.ts",
    from: "this.#pack(Math.min(this.#commit, this.#saving));",
    to: "this.#pack(Math.min(this.lastIndex, this.#saving));",
  },
  {
    name: "match index moves back",
    breaks: "a delayed acknowledgement lowers the match index",
    layer,
    file: progress,
    from: "if (context.lastIndex > this.matchIndex) this.matchIndex",
    to: "this.matchIndex",
  },
  {
    name: "reply of an older term counts",
    breaks: "an acknowledgement from an earlier term of this leader counts in its current term",
    layer,
    file: core,
    from: "if (context.term !== this.#currentTerm || reply.term !== this.#currentTerm) return;",
    to: "",
    also: [
      {
        file: leader,
        from: "if (follower === undefined || context.term !== this.term) return;",
        to: "if (follower === undefined) return;",
      },
    ],
  },
  {
    name: "no-op omitted",
    breaks: "§8: a new leader can't commit its predecessor's entries before a client writes",
    layer,
    file: leader,
    from: "log.append([this.#createOpeningEntry()]);",
    to: "",
  },
  {
    name: "backtracking one by one",
    breaks: "§5.3: each mismatch moves the leader back by one entry, not by a term",
    layer,
    file: follower,
    from: "while (index > log.commitIndex + 1 && log.term(index - 1) === term) index--;",
    to: "if (log.term(index) !== term) index--;",
  },
  {
    name: "lost probe not retried",
    breaks: "replication to a follower stops permanently if a probe gets no reply",
    layer,
    file: progress,
    from: "if (this.#isProbe(context)) this.#probeSequence = 0;",
    to: "",
  },
  {
    name: "window never freed",
    breaks: "acknowledged requests still count as in flight",
    layer,
    file: progress,
    from: "this.inflight--;",
    to: "",
  },
  {
    name: "uncommitted bytes never freed",
    breaks: "committed entries still count against the limit on uncommitted bytes",
    layer,
    file: leader,
    from: "this.#uncommittedBytes -= this.#log.bytesAt(index);",
    to: "this.#log.bytesAt(index);",
  },
];

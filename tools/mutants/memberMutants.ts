import type { Mutant } from "./mutant.js";

const configuration = "raft/core/configuration.ts";
const core = "raft/core/raftCore.ts";
const leader = "raft/core/leader.ts";
const log = "raft/core/raftLog.ts";
const members = "raft/core/members.ts";
const layer = "core";

/** Membership changes by joint consensus (Raft §6). */
export const memberMutants: readonly Mutant[] = [
  {
    name: "removed voter counts",
    breaks:
      "an outgoing voter, possibly the leader, still counts toward the new configuration's quorum",
    layer,
    file: configuration,
    from: "const voters = getVoterIds(record);",
    to: 'const voters = record.members.filter(({ role }) => role !== "learner").map(({ id }) => id);',
  },
  {
    name: "learner counts",
    breaks: "a learner counts toward the quorum while its promotion is still pending",
    layer,
    file: configuration,
    from: "const voters = getVoterIds(record);",
    to: 'const voters = record.members.filter((one) => one.role === "voter" || one.becomesVoter).map(({ id }) => id);',
  },
  {
    name: "learner gets all entries",
    breaks: "thesis §4.2.2: a voter learns of its demotion before the change is committed",
    layer,
    file: leader,
    from: "this.#configuration.hasVote(id) ? Infinity : this.#log.commitIndex",
    to: "this.#configuration.hasVote(id) ? Infinity : Infinity",
  },
  {
    name: "learner promoted too early",
    breaks: "a learner is promoted before it has reported whether it is eligible to vote",
    layer,
    file: "raft/core/progress.ts",
    from: "return this.joining === 0 && this.hasResponded;",
    to: "return this.joining === 0;",
  },
  {
    name: "learner asked for its vote",
    breaks: "a candidate also requests votes from non-voters",
    layer,
    file: core,
    from: "return this.#configuration.votersWithout(this.id);",
    to: "return this.#configuration.membersWithout(this.id);",
  },
  {
    name: "learner campaigns",
    breaks: "a non-voter starts an election",
    layer,
    file: core,
    from: "return this.#configuration.hasVote(this.id);",
    to: "return true;",
  },
  {
    name: "configuration applies only once committed",
    breaks: "§6: a candidate uses the latest committed configuration, not the latest in its log",
    layer,
    file: core,
    from: "return this.log.configurations.newest.value;",
    to: "return this.log.configurations.at(this.log.commitIndex);",
  },
  {
    name: "truncated configuration still applies",
    breaks: "§6: a configuration stays in effect after its entry is truncated",
    layer,
    file: log,
    from: "this.configurations.truncate(from);",
    to: "this.configurations.truncate(from + 1);",
  },
  {
    name: "new voters commit alone",
    breaks:
      "§6: during joint consensus, entries are committed without a majority of the old voters",
    layer,
    file: configuration,
    from: "return this.#oldVoters === null ? value : Math.min(value, this.#oldVoters.reached(valueOf));",
    to: "return value;",
  },
  {
    name: "new voters elect alone",
    breaks: "§6: during joint consensus, a leader is elected without a majority of the old voters",
    layer,
    file: configuration,
    from: "this.#voters.isMetBy(nodes) && (this.#oldVoters === null || this.#oldVoters.isMetBy(nodes))",
    to: "this.#voters.isMetBy(nodes)",
  },
  {
    name: "change without the joint step",
    breaks:
      "§6: the new voters directly replace the old ones, which allows two disjoint majorities",
    layer,
    file: members,
    from: "if (isSame) return",
    to: "if (isSame || true) return",
  },
  {
    name: "change completed too early",
    breaks: "§6: the old voters are dropped before the joint configuration is committed",
    layer,
    file: leader,
    from: "if (record.index > this.#log.commitIndex || this.#log.commitIndex < this.termStartIndex) return;",
    to: "",
  },
  {
    name: "second change too early",
    breaks: "a membership change starts before the previous one is committed",
    layer,
    file: leader,
    from: "return isJoint || record.index > commitIndex || commitIndex < this.termStartIndex;",
    to: "return isJoint;",
  },
  {
    name: "removed leader completes the change",
    breaks: "an outgoing leader completes the change itself and remains leader as a non-voter",
    layer,
    file: leader,
    from: "else if (this.#configuration.hasVoter(this.#id))",
    to: "else if (this.#configuration.hasVote(this.#id))",
  },
  {
    name: "snapshot omits the members",
    breaks: "a node restored from a snapshot uses the initial configuration",
    layer,
    file: log,
    from: "members.index > 0 && { members }",
    to: "false && { members }",
  },
  {
    name: "member id reused",
    breaks: "a new member can reuse the id of a removed member and inherit its votes",
    layer,
    file: members,
    from: "id < now.nextId && isNew(id)",
    to: "id < 0 && isNew(id)",
  },
  {
    name: "joining node elects itself",
    breaks: "a node that lost its disk votes while its partial log lists no other voter",
    layer,
    file: core,
    from: "!(isAlone && isNew)",
    to: "!isAlone",
  },
];

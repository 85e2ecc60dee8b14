import type { Mutant } from "./mutant.js";

const configuration = "raft/core/configuration.ts";
const core = "raft/core/raftCore.ts";
const leader = "raft/core/leader.ts";
const log = "raft/core/raftLog.ts";
const members = "raft/core/members.ts";
const layer = "core";

/** The members of a cluster, which change by joint consensus (Raft §6). */
export const memberMutants: readonly Mutant[] = [
  {
    name: "removed voter counts",
    breaks: "a voter that leaves, perhaps the leader itself, still counts among the new voters",
    layer,
    file: configuration,
    from: "const voters = votersOf(record);",
    to: 'const voters = record.members.filter(({ role }) => role !== "learner").map(({ id }) => id);',
  },
  {
    name: "learner counts",
    breaks: "the acknowledgement of a learner counts for the majority as soon as it is to vote",
    layer,
    file: configuration,
    from: "const voters = votersOf(record);",
    to: 'const voters = record.members.filter((one) => one.role === "voter" || one.becomesVoter).map(({ id }) => id);',
  },
  {
    name: "learner gets all entries",
    breaks: "§4.2.2 of the thesis: a voter hears that it votes no more before this is committed",
    layer,
    file: leader,
    from: "this.#configuration.decides(id) ? Infinity : this.#log.commitIndex",
    to: "this.#configuration.decides(id) ? Infinity : Infinity",
  },
  {
    name: "learner votes unasked",
    breaks: "a learner becomes a voter before it has said whether it may vote",
    layer,
    file: "raft/core/progress.ts",
    from: "return this.joining === 0 && this.hasAnswered;",
    to: "return this.joining === 0;",
  },
  {
    name: "learner asked for its vote",
    breaks: "a candidate asks all members for their votes, also those that have none",
    layer,
    file: core,
    from: "return this.#configuration.decidingWithout(this.id);",
    to: "return this.#configuration.membersWithout(this.id);",
  },
  {
    name: "learner campaigns",
    breaks: "a node without a vote stands for election",
    layer,
    file: core,
    from: "return this.#configuration.decides(this.id);",
    to: "return true;",
  },
  {
    name: "members count once committed",
    breaks: "§6: a candidate uses the newest committed members, not the newest in its log",
    layer,
    file: core,
    from: "return this.log.configurations.newest.value;",
    to: "return this.log.configurations.at(this.log.commitIndex);",
  },
  {
    name: "replaced members still count",
    breaks: "§6: a log that drops the entry which changed the members keeps the change",
    layer,
    file: log,
    from: "this.configurations.truncate(from);",
    to: "this.configurations.truncate(from + 1);",
  },
  {
    name: "new voters commit alone",
    breaks: "§6: while the voters change, entries are committed without a majority of the old ones",
    layer,
    file: configuration,
    from: "return this.#oldVoters === null ? value : Math.min(value, this.#oldVoters.reached(valueOf));",
    to: "return value;",
  },
  {
    name: "new voters elect alone",
    breaks: "§6: while the voters change, a leader is elected without a majority of the old ones",
    layer,
    file: configuration,
    from: "return this.#voters.isIn(nodes) && (this.#oldVoters === null || this.#oldVoters.isIn(nodes));",
    to: "return this.#voters.isIn(nodes);",
  },
  {
    name: "change without the joint step",
    breaks: "§6: the new voters replace the old ones at once, so that two majorities can decide",
    layer,
    file: members,
    from: "if (isSame) return",
    to: "if (isSame || true) return",
  },
  {
    name: "change completed too early",
    breaks: "§6: the old voters lose their votes before the joint record is committed",
    layer,
    file: leader,
    from: "if (record.index > this.#log.commitIndex || this.#log.commitIndex < this.termStartIndex) return;",
    to: "",
  },
  {
    name: "second change too early",
    breaks: "the members change again before the record of the last change is committed",
    layer,
    file: leader,
    from: "return isJoint || record.index > commitIndex || commitIndex < this.termStartIndex;",
    to: "return isJoint;",
  },
  {
    name: "removed leader completes the change",
    breaks: "a leader that leaves ends the change itself, and leads on without a vote",
    layer,
    file: leader,
    from: "else if (this.#configuration.hasVoter(this.#id))",
    to: "else if (this.#configuration.decides(this.#id))",
  },
  {
    name: "snapshot forgets the members",
    breaks: "a node that begins with a snapshot believes that the first members still vote",
    layer,
    file: log,
    from: "members.index > 0 && { members }",
    to: "false && { members }",
  },
  {
    name: "id used again",
    breaks: "a new member may get the id of a removed one, whose votes still count for it",
    layer,
    file: members,
    from: "id < now.nextId && isNew(id)",
    to: "id < 0 && isNew(id)",
  },
  {
    name: "joining node elects itself",
    breaks: "a node that lost its disk votes as soon as its log names no other voter yet",
    layer,
    file: core,
    from: "!(isAlone && isNew)",
    to: "!isAlone",
  },
];

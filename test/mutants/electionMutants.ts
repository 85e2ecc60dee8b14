import type { Mutant } from "./mutant.js";

const file = "raft/core/raftCore.ts";
const layer = "core";

/** Elections. */
export const electionMutants: readonly Mutant[] = [
  {
    name: "vote twice",
    breaks: "a node votes for a second candidate in the same term",
    layer,
    edits: [
      {
        file,
        from: "const free = this.#votedFor === -1 || this.#votedFor === request.from;",
        to: "const free = true;",
      },
    ],
  },
  {
    name: "vote without the log check",
    breaks: "§5.4.1: votes and pre-votes go to candidates whose logs are behind",
    layer,
    edits: [
      {
        file,
        from: "if (!free || this.#leaderId !== -1) return false;\n    if (!this.log.isUpToDate(request.lastLogIndex, request.lastLogTerm)) return false;",
        to: "if (!free || this.#leaderId !== -1) return false;",
      },
      {
        file,
        from: "if (!this.log.isUpToDate(request.lastLogIndex, request.lastLogTerm)) return false;\n    if (this.#preVote !== null)",
        to: "if (this.#preVote !== null)",
      },
    ],
  },
  {
    name: "log check in the pre-vote alone",
    breaks: "§5.4.1: the vote itself trusts that the pre-vote has compared the logs",
    layer,
    edits: [
      {
        file,
        from: "if (!free || this.#leaderId !== -1) return false;\n    if (!this.log.isUpToDate(request.lastLogIndex, request.lastLogTerm)) return false;",
        to: "if (!free || this.#leaderId !== -1) return false;",
      },
    ],
  },
  {
    name: "longer log wins",
    breaks: "§5.4.1: logs are compared by their length, not by their last term first",
    layer,
    edits: [
      {
        file: "raft/core/raftLog.ts",
        from: "return lastTerm > this.lastTerm || (lastTerm === this.lastTerm && lastIndex >= this.lastIndex);",
        to: "return lastTerm >= 0 && lastIndex >= this.lastIndex;",
      },
    ],
  },
  {
    name: "vote before it is on disk",
    breaks: "the answer to RequestVote leaves before term and vote are saved",
    layer,
    edits: [
      {
        file,
        from: "voteState: this.#voteStateOf(request, granted),\n    };\n    this.#outbox.reply(replyTo, reply, this.#hardStateUnsaved);",
        to: "voteState: this.#voteStateOf(request, granted),\n    };\n    this.#outbox.reply(replyTo, reply, false);",
      },
    ],
  },
  {
    name: "vote never saved",
    breaks: "the disk gets the term without the vote",
    layer,
    edits: [
      {
        file,
        from: "const hardState = { term: this.#currentTerm, votedFor: this.#votedFor };",
        to: "const hardState = { term: this.#currentTerm, votedFor: -1 };",
      },
    ],
  },
  {
    name: "own vote before it is on disk",
    breaks: "a candidate counts its own vote while its disk still writes it",
    layer,
    edits: [
      {
        file,
        from: "this.#election = new Campaign(false, this.#currentTerm, this.#configuration);",
        to: "this.#election = new Campaign(false, this.#currentTerm, this.#configuration);\n    this.#election.record(this.id, true);",
      },
    ],
  },
  {
    name: "candidacy before it is on disk",
    breaks: "RequestVote leaves before the candidate's own term and vote are saved",
    layer,
    edits: [
      {
        file,
        from: "this.#outbox.requestsAfterPersist.push({ to: peer, request });",
        to: "this.#outbox.requests.push({ to: peer, request });",
      },
    ],
  },
  {
    name: "half is a majority",
    breaks: "in clusters of an even size, half of the nodes decide",
    layer,
    edits: [
      {
        file: "raft/core/configuration.ts",
        from: "(ids.length >> 1) + 1",
        to: "(ids.length + 1) >> 1",
      },
    ],
  },
  {
    name: "pre-vote counted as a vote",
    breaks: "a late answer to the pre-vote counts in the election after it",
    layer,
    edits: [
      {
        file,
        from: "request.preVote ? this.#preVote : this.#election;",
        to: "this.#preVote ?? this.#election;",
      },
    ],
  },
  {
    name: "vote of an older election",
    breaks: "a late answer to an earlier candidacy counts in this one",
    layer,
    edits: [{ file, from: " || campaign.term !== request.term", to: "" }],
  },
  {
    name: "stale heartbeat resets the timer",
    breaks: "an AppendEntries of an older term puts off the election",
    layer,
    edits: [
      {
        file,
        from: "if (term < this.#currentTerm) return false;\n    // A second leader",
        to: "if (term < this.#currentTerm) {\n      this.#resetElectionTimer();\n      return false;\n    }\n    // A second leader",
      },
    ],
  },
  {
    name: "newer term in a reply ignored",
    breaks: "§5.1: a leader whose followers are in a newer term doesn't step down",
    layer,
    edits: [
      {
        file,
        from: "if (this.#stepDownIfNewer(reply.term) || this.#leader === null) return;",
        to: "if (this.#leader === null) return;",
      },
    ],
  },
  {
    name: "no pre-vote",
    breaks:
      "thesis §9.6: a node that was cut off returns with a higher term and deposes the leader",
    layer,
    edits: [
      {
        file,
        from: "#startPreVote(): void {\n    this.#becomeFollower(this.#currentTerm, -1);",
        to: "#startPreVote(): void {\n    this.#becomeFollower(this.#currentTerm, -1);\n    return this.#startElection(false);",
      },
    ],
  },
  {
    name: "no candidate gives way",
    breaks: "when two pre-votes cross, no candidate gives way, so they split the votes",
    layer,
    edits: [
      {
        file,
        from: "if (this.#preVote !== null) this.#giveWayTo(request);",
        to: "",
      },
    ],
  },
  {
    name: "pre-vote against a living leader",
    breaks: "thesis §4.2.3: a node that hears a leader grants a pre-vote to another node",
    layer,
    edits: [
      {
        file,
        from: "if (this.#hasLiveLeader || request.term <= this.#currentTerm) return false;",
        to: "if (request.term <= this.#currentTerm) return false;",
      },
    ],
  },
  {
    name: "vote against a living leader",
    breaks: "thesis §4.2.3: a node that hears a leader votes for another node",
    layer,
    edits: [
      {
        file,
        from: "if (this.#hasLiveLeader && !request.leadershipTransfer) return false;",
        to: "",
      },
    ],
  },
  {
    name: "no CheckQuorum",
    breaks: "thesis §6.2: a leader that gets no answers doesn't step down",
    layer,
    edits: [
      {
        file: "raft/core/leader.ts",
        from: "if (now - since >= this.#options.maxElectionTimeoutMs) return false;",
        to: "if (since === Infinity) return false;",
      },
    ],
  },
  {
    name: "stalled disk keeps the lead",
    breaks: "a leader whose disk has stalled goes on sending heartbeats",
    layer,
    edits: [
      {
        file,
        from: "if (this.#diskStalls(leader)) this.#stepDown",
        to: "if (this.#diskMovedAt === Infinity) this.#stepDown",
      },
    ],
  },
  {
    name: "no chance in the election timeout",
    breaks: "§5.2: all nodes wait for the same time, so votes are split again and again",
    layer,
    edits: [
      {
        file,
        from: "this.#electionAt = this.#now + minElectionTimeoutMs + random() * spread;",
        to: "this.#electionAt = this.#now + minElectionTimeoutMs + 0 * random() * spread;",
      },
    ],
  },
  {
    name: "late votes ignored",
    breaks: "a candidate drops its election at the timeout, before a slow disk has saved a vote",
    layer,
    edits: [
      {
        file,
        from: "if (term > this.#currentTerm || leaderId !== -1) this.#election = null;",
        to: "this.#election = null;",
      },
    ],
  },
  {
    name: "late votes outlive their term",
    breaks: "a candidate that has learned of a newer term or a leader still counts its votes",
    layer,
    edits: [
      {
        file,
        from: "if (term > this.#currentTerm || leaderId !== -1) this.#election = null;",
        to: "",
      },
    ],
  },
  {
    name: "no election back-off",
    breaks: "voters with slow disks start the next election before the current one is decided",
    layer,
    edits: [
      { file, from: "if (this.#leaderId === -1) this.#electionAt += this.#backoffMs();", to: "" },
    ],
  },
  {
    name: "pre-vote while saving a vote",
    breaks: "a voter helps to void the election that its own vote is about to decide",
    layer,
    edits: [{ file, from: "if (this.#isSavingVote) return false;", to: "" }],
  },
  {
    name: "vote deadline ignores the disk",
    breaks: "RequestVote times out before a slow disk has saved the vote",
    layer: "peer",
    edits: [{ file: "raft/raftRpcUtil.ts", from: "request.preVote ? 0 : voteSyncsMs", to: "0" }],
  },
  {
    name: "commit latency not measured",
    breaks: "on slow disks the leader steps down, and leadership transfers time out",
    layer,
    edits: [
      {
        file: "raft/core/leader.ts",
        from: "return Math.min(Math.max(this.#lastCommitMs, pendingMs), maxSyncMs);",
        to: "return 0;",
      },
    ],
  },
];

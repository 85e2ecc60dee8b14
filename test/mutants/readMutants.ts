import type { Mutant } from "./mutant.js";

const core = "raft/core/raftCore.ts";
const leader = "raft/core/leader.ts";
const rounds = "raft/core/readRounds.ts";
const layer = "core";

/** Linearizable reads (thesis §6.4). */
export const readMutants: readonly Mutant[] = [
  {
    name: "ReadIndex without a quorum",
    breaks: "the leader serves a read without confirming its leadership with a quorum",
    layer,
    file: rounds,
    from: "if (!this.#isOpen || quorumRound < this.#begun ||",
    to: "if (!this.#isOpen ||",
  },
  {
    name: "ReadIndex before the term's first commit",
    breaks: "a new leader reads at a commit index that may be behind its predecessor's",
    layer,
    file: leader,
    from: "this.#reads.begin(Math.max(this.#log.commitIndex, this.termStartIndex));",
    to: "this.#reads.begin(this.#log.commitIndex);",
  },
  {
    name: "read joins an in-flight round",
    breaks: "a read is confirmed by replies to requests that were sent before the read",
    layer,
    file: rounds,
    from: "return this.#begun + 1;",
    to: "return this.#isOpen ? this.#begun : this.#begun + 1;",
  },
  {
    name: "pending reads leaked on step-down",
    breaks: "a leader that steps down doesn't fail the reads that wait for confirmation",
    layer,
    file: core,
    from: "if (this.#leader !== null) this.#outbox.readsLost = true;",
    to: "",
  },
  {
    name: "lease without the clock bound",
    breaks: "the lease does not account for clock drift",
    layer,
    file: leader,
    from: "return options.minElectionTimeoutMs / (1 + options.maxLeaseClockDriftPpm / 1_000_000);",
    to: "return options.minElectionTimeoutMs;",
  },
  {
    name: "lease measured from the reply",
    breaks: "the lease starts when the reply arrives, not when the request was sent",
    layer,
    file: "raft/core/progress.ts",
    from: "this.ackedSentAt = Math.max(this.ackedSentAt, context.sentAt);",
    to: "this.ackedSentAt = now;",
  },
  {
    name: "lease outlives a transfer",
    breaks: "a leader serves lease reads after sending TimeoutNow",
    layer,
    file: leader,
    from: "if (this.#leaseIsForfeit || this.#transfer !== null) return false;",
    to: "",
  },
  {
    name: "lease before the term's first commit",
    breaks: "a new leader reads before it knows what its predecessor had committed",
    layer,
    file: leader,
    from: "if (this.#log.commitIndex < this.termStartIndex) return false;",
    to: "",
  },
  {
    name: "restart ignores the leader's lease",
    breaks: "a restarted node votes immediately, while the leader's lease is still valid",
    layer,
    file: core,
    from: 'if (options.readMode === "lease" && this.#currentTerm > 0) this.#leaderHeardAt = now;',
    to: "",
  },
  {
    name: "newer term cancels the leader's lease",
    breaks: "a follower that learns of a newer term votes within a lease that it has granted",
    layer,
    file: core,
    from: "this.#votedFor = -1;\n      this.#hardStateDirty = true;",
    to: "this.#votedFor = -1;\n      this.#leaderHeardAt = -Infinity;\n      this.#hardStateDirty = true;",
  },
  {
    name: "follower reads without the leader",
    breaks: "a follower serves a linearizable read from its local state",
    layer: "server",
    file: "cluster/replica/linearizableReads.ts",
    from: "if (isLeader) return serveNow();",
    to: "return serveNow();",
  },
  {
    name: "follower read joins an in-flight request",
    breaks: "a read uses an index that the leader may have chosen before the read arrived",
    layer: "peer",
    file: "raft/driver/followerReads.ts",
    from: "if (this.#waiting.length > 0) this.#sendNext();\n      for (const done of inflight) done(index);",
    to: "for (const done of [...inflight, ...this.#waiting.splice(0)]) done(index);",
  },
  {
    name: "staleness measured from the reply",
    breaks: "staleness is measured from the leader's reply instead of the request",
    layer: "server",
    file: "cluster/replica/linearizableReads.ts",
    from: "atMs: calledMs };",
    to: "atMs: this.#now() };",
  },
  {
    name: "lease read of any term",
    breaks: "a value that was read under a lease of an earlier term is still valid in a later one",
    layer,
    file: core,
    from: "return this.#leader !== null && this.#currentTerm === term && this.#leader.holdsLease(now);",
    to: "return this.#leader !== null && term >= 0 && this.#leader.holdsLease(now);",
  },
];

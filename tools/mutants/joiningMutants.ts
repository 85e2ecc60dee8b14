import type { Mutant } from "./mutant.js";

const core = "raft/core/raftCore.ts";
const progress = "raft/core/progress.ts";
const layer = "joining";

/** Safeguards against losing committed entries after a node's disk is wiped. */
export const joiningMutants: readonly Mutant[] = [
  {
    name: "wiped node votes immediately",
    breaks: "a node with a new data directory assumes that its cluster is new, too",
    layer,
    file: "raft/persister/walPersister.ts",
    from: "hardState: settings.newNodeVotes ? emptyHardState : joining,",
    to: "hardState: emptyHardState,",
  },
  {
    name: "joining node votes",
    breaks: "a node that may have lost its persisted vote can vote twice in a term",
    layer,
    file: core,
    from: "const mayVote = this.#joining === null;",
    to: "const mayVote = true;",
  },
  {
    name: "joining node confirms a read",
    breaks: "a wiped follower's request for a read index confirms a stale leader",
    layer: "peer",
    file: "raft/raft.ts",
    from: "this.isJoining ? 0 : this.term",
    to: "this.term",
  },
  {
    name: "joining node counts",
    breaks: "joining nodes count toward the quorum for commits and reads",
    layer,
    file: "raft/core/leader.ts",
    from: "return follower.joining === 0 ? valueOf(follower) : -Infinity;",
    to: "return valueOf(follower);",
  },
  {
    name: "admitted before it has caught up",
    breaks: "a joining node votes before it has all entries that it acknowledged earlier",
    layer: "core",
    file: progress,
    from: "Math.min(this.matchIndex, this.log.commitIndex) >= this.#admitAt",
    to: "this.log.commitIndex >= this.#admitAt",
  },
  {
    name: "admitted before the old term is fenced",
    breaks: "a joining node votes although its lost vote may still elect a candidate",
    layer: "core",
    file: progress,
    from: "Math.min(this.matchIndex, this.log.commitIndex) >= this.#admitAt",
    to: "this.matchIndex >= this.#admitAt",
  },
  {
    name: "cluster assumed new too early",
    breaks: "a node with an empty disk votes once all peers have responded, even if they have data",
    layer,
    file: "raft/core/joining.ts",
    from: "return others.every((peer) => this.#terms.get(peer) === 0);",
    to: "return others.every((peer) => this.#terms.has(peer));",
    also: [
      {
        file: core,
        from: "&& this.#currentTerm === 0 && this.log.lastIndex === 0;",
        to: ";",
      },
    ],
  },
  {
    name: "lost vote not saved",
    breaks: "a node that learns that it lost entries may vote again after a restart",
    layer,
    file: core,
    from: "this.#joining = this.#newJoining();\n    this.#hardStateDirty = true;",
    to: "this.#joining = this.#newJoining();",
  },
  {
    name: "reply from before the disk loss counts",
    breaks: "acknowledgements that a follower sent before it lost its disk still count",
    layer,
    file: progress,
    from: "if (context.sequence <= this.#sentBeforeLoss) return false;",
    to: "if (context.sequence < this.#sentBeforeLoss) return false;",
  },
  {
    name: "admitted at the leader's commit index",
    breaks: "a joining node votes without entries that were committed under an earlier leader",
    layer: "core",
    file: progress,
    from: "this.#admitAt = this.log.lastIndex + 1;",
    to: "this.#admitAt = this.log.commitIndex;",
  },
  {
    name: "admission of an earlier process counts",
    breaks: "a node that lost its data twice votes based on its first admission",
    layer: "core",
    file: core,
    from: "admits === joining.nonce",
    to: "admits !== undefined",
  },
];

import type { Mutant } from "./mutant.js";

const core = "raft/core/raftCore.ts";
const progress = "raft/core/progress.ts";
const layer = "joining";

/** A node that lost its disk and could now help to lose committed entries. */
export const joiningMutants: readonly Mutant[] = [
  {
    name: "wiped node votes at once",
    breaks: "a node with a new data directory assumes that its cluster is new, too",
    layer,
    file: "raft/persister/walPersister.ts",
    from: "hardState: settings.newNodeVotes ? nobody : joining,",
    to: "hardState: nobody,",
  },
  {
    name: "joining node votes",
    breaks: "a node that may have forgotten its vote votes again in the same term",
    layer,
    file: core,
    from: "const mayVote = this.#joining === null;",
    to: "const mayVote = true;",
  },
  {
    name: "joining node counts",
    breaks: "nodes without a vote count in the majority that commits entries and confirms reads",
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
    name: "admitted before the others can refuse",
    breaks: "a joining node votes, although its forgotten vote may still elect a candidate",
    layer: "core",
    file: progress,
    from: "Math.min(this.matchIndex, this.log.commitIndex) >= this.#admitAt",
    to: "this.matchIndex >= this.#admitAt",
  },
  {
    name: "cluster assumed new too early",
    breaks:
      "a node with a new disk votes once all other nodes have answered, even if they have data",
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
    name: "last answer of the lost process counts",
    breaks: "a follower that lost its disk counts for what its earlier process acknowledged",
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
    breaks:
      "a node that lost its data twice votes because of what the leader told it the first time",
    layer: "core",
    file: core,
    from: "admits === joining.nonce",
    to: "admits !== undefined",
  },
];

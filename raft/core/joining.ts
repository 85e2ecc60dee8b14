import type { RequestVote } from "./types.js";

/** Sentinel for `AppendEntries.admits`: the receiver has lost acknowledged entries. */
export const lostEntries = -1;

const maxNonce = 2 ** 48;

/**
 * The state of a node that starts with an empty data directory. Either the cluster is new too, or the node has lost its
 * votes and acknowledged entries. Until it can tell which, it neither votes nor campaigns, and its acknowledgments do
 * not count toward a quorum.
 *
 *     joining --(all peers are in term 0: the cluster is new)---------------> voting
 *        |                                                                      ^
 *        +--(a leader learns that the node is joining, appends a new entry, ----+
 *            commits it without the node, and replicates the log up to that entry)
 *
 * With cluster IDs, the bootstrap itself proves that the cluster is new (`RaftCore.bootstrap`). The term queries serve
 * C++-compatible mode and users of the bare Raft library.
 *
 * Admission is safe for two reasons:
 * - Lost votes are harmless. A candidate that received one started its campaign before the data loss, so
 *   it lacks the new entry. Every quorum contains another node that has the entry and will not vote for
 *   that candidate. In the term of its admission, the node votes only for the leader.
 * - Lost acknowledgments are harmless. The leader has all entries committed in earlier terms (Leader
 *   Completeness, Raft §5.4.3) and all entries that the node acknowledged in the current term, and the
 *   node has received all of them again.
 *
 * A C++ leader does not append such an entry. In that case, the node is admitted once it has the leader's log and all
 * peers have reported their terms. Membership is fixed in such a cluster, so any candidate that received a lost vote is
 * among those peers and has reported a term at least as high.
 */
export class Joining {
  /** Identifies this join attempt, so that a leader can distinguish it from earlier ones. In [1, 2^48]. */
  readonly nonce: number;
  /** Time of the next term query to the peers. */
  nextQueryAt: number;
  /** The highest term that each peer has reported during this join attempt. */
  readonly #terms = new Map<number, number>();

  constructor(random: () => number, now: number) {
    this.nonce = 1 + Math.floor(random() * maxNonce);
    this.nextQueryAt = now;
  }

  recordTerm(peer: number, term: number): void {
    this.#terms.set(peer, Math.max(term, this.#terms.get(peer) ?? 0));
  }

  /** Returns the peers that have not reported their terms yet. */
  pendingPeers(others: readonly number[]): readonly number[] {
    return others.filter((peer) => !this.#terms.has(peer));
  }

  /** Returns true if no election has ever taken place, so that this node cannot have lost any state. */
  clusterIsNew(others: readonly number[]): boolean {
    return others.every((peer) => this.#terms.get(peer) === 0);
  }
}

/** Builds a pre-vote for term 0. It is never granted and has no side effects, but the reply carries the peer's term. */
export function createTermQuery(from: number): RequestVote {
  return {
    type: "RequestVote",
    term: 0,
    from,
    lastLogIndex: 0,
    lastLogTerm: 0,
    preVote: true,
    leadershipTransfer: false,
  };
}

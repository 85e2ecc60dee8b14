import type { RequestVote } from "./types.js";

/** `AppendEntries.admits` to a node that has lost entries which it had acknowledged. */
export const lostEntries = -1;

const maxNonce = 2 ** 48;

/**
 * The state of a joining node. Its data directory is new. Either the cluster is new as well, or the node
 * has forgotten its votes and the entries that it had acknowledged. Until it knows more, it neither votes
 * nor campaigns, and its acknowledgements count for no majority.
 *
 *     joining --(all others are in term 0: the cluster is new)--------------> votes
 *        |                                                                      ^
 *        +--(a leader has learned that the node joins, has logged a new entry --+
 *            and committed it without the node, and then sent it all entries up to this one)
 *
 * All of the first members may have lost their data while members that joined later have it. The first members don't
 * know these, but are asked by them. A node that hears of the old cluster in this way goes to term 1. So the others
 * don't take the cluster for a new one.
 *
 * Why the node may vote then:
 * - Forgotten votes do no harm. A candidate that got one lacks the new entry, because it had begun its
 *   campaign before the node lost its data. Every majority has another node with this entry, and that one
 *   does not vote for the candidate. In the term of its admission the node votes for nobody but the leader.
 * - Forgotten acknowledgements do no harm. The leader has all entries that were committed in earlier
 *   terms (Leader Completeness, Raft §5.4.3), and those that this node acknowledged in this term. The
 *   node has got all of them.
 *
 * A C++ leader logs no such entry. Under one, the node votes when it has the leader's log and all others have
 * told their terms. The members of such a cluster never change, so every candidate that got a forgotten vote
 * is among the others, and has told a term at least as high.
 */
export class Joining {
  /** In [1, 2^48]. Names this attempt to join, so that a leader can tell it from an earlier one. */
  readonly nonce: number;
  /** When the node asks the others for their terms next. */
  askAt: number;
  /** The highest term that each of the others has told since this node began to join. */
  readonly #terms = new Map<number, number>();

  constructor(random: () => number, now: number) {
    this.nonce = 1 + Math.floor(random() * maxNonce);
    this.askAt = now;
  }

  heardFrom(peer: number, term: number): void {
    this.#terms.set(peer, Math.max(term, this.#terms.get(peer) ?? 0));
  }

  /** Those of `others` that have not told their terms yet. */
  unheard(others: readonly number[]): readonly number[] {
    return others.filter((peer) => !this.#terms.has(peer));
  }

  /** Whether nobody has ever voted or led, so that this node can't have forgotten anything. */
  clusterIsNew(others: readonly number[]): boolean {
    return others.every((peer) => this.#terms.get(peer) === 0);
  }
}

/** A pre-vote that no node grants. The reply tells the other node's term, and nothing changes there. */
export function askForTerm(from: number): RequestVote {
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

import type { Configuration } from "./configuration.js";

/** Tallies the votes of one election or pre-vote (Raft §5.2, thesis §9.6). */
export class Campaign {
  readonly preVote: boolean;
  /** The term being contested. During a pre-vote, the node has not yet advanced to this term. */
  readonly term: number;
  readonly #configuration: Configuration;
  readonly #granted = new Set<number>();
  readonly #rejected = new Set<number>();

  constructor(preVote: boolean, term: number, configuration: Configuration) {
    this.preVote = preVote;
    this.term = term;
    this.#configuration = configuration;
  }

  record(voter: number, granted: boolean): void {
    (granted ? this.#granted : this.#rejected).add(voter);
  }

  get isWon(): boolean {
    return this.#configuration.hasQuorum(this.#granted);
  }

  get isLost(): boolean {
    return this.#configuration.isBlockedBy(this.#rejected);
  }
}

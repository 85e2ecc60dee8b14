import { nativeVersion } from "../../raft/core/clusterVersions.js";
import type { Raft } from "../../raft/raft.js";
import type { AppliedState } from "./appliedState.js";

/**
 * A new leader has all committed entries in its log, but may not have applied the last change of users yet. So
 * the requests that it gets wait until then.
 */
export class NewLeader {
  readonly #raft: Pick<Raft, "status" | "knownVersion">;
  readonly #state: Pick<AppliedState, "lastApplied">;
  #term = 0;
  /** The last entry of the log when the first request of `#term` came. */
  #index = 0;
  #waiting: (() => void)[] = [];

  constructor(
    raft: Pick<Raft, "status" | "knownVersion">,
    state: Pick<AppliedState, "lastApplied">,
  ) {
    this.#raft = raft;
    this.#state = state;
  }

  /** To be asked before the rights for a request are checked. @param term in which this node leads. */
  isReady(term: number): boolean {
    if (term !== this.#term) {
      this.#term = term;
      const hasUsers = this.#raft.knownVersion >= nativeVersion;
      this.#index = hasUsers ? this.#raft.status().lastLogIndex : 0;
    }
    return this.#state.lastApplied >= this.#index;
  }

  /** Calls `serve` when the node is ready, or no longer leads. */
  whenReady(serve: () => void): void {
    this.#waiting.push(serve);
  }

  applied(): void {
    if (this.#waiting.length > 0 && this.#state.lastApplied >= this.#index) this.release();
  }

  /** Serves the requests that wait. */
  release(): void {
    for (const serve of this.#waiting.splice(0)) serve();
  }
}

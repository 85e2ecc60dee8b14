import { nativeVersion } from "../../raft/core/clusterVersions.js";
import type { Raft } from "../../raft/raft.js";
import type { AppliedState } from "./appliedState.js";

/**
 * Defers requests on a new leader until it has applied all entries from earlier terms, so that permissions are not
 * checked against stale user data.
 */
export class NewLeader {
  readonly #raft: Pick<Raft, "status" | "knownVersion">;
  readonly #state: Pick<AppliedState, "lastApplied">;
  #term = 0;
  /** The last log index when the first request of `#term` arrived. */
  #index = 0;
  #waiting: (() => void)[] = [];

  constructor(
    raft: Pick<Raft, "status" | "knownVersion">,
    state: Pick<AppliedState, "lastApplied">,
  ) {
    this.#raft = raft;
    this.#state = state;
  }

  /** Must return true before a request's permissions are checked. @param term this leader's current term. */
  isReady(term: number): boolean {
    if (term !== this.#term) {
      this.#term = term;
      const hasUsers = this.#raft.knownVersion >= nativeVersion;
      this.#index = hasUsers ? this.#raft.status().lastLogIndex : 0;
    }
    return this.#state.lastApplied >= this.#index;
  }

  /** Calls `serve` once the node is ready or has lost leadership. */
  whenReady(serve: () => void): void {
    this.#waiting.push(serve);
  }

  applied(): void {
    if (this.#waiting.length > 0 && this.#state.lastApplied >= this.#index) this.release();
  }

  /** Resumes all deferred requests. */
  release(): void {
    for (const serve of this.#waiting.splice(0)) serve();
  }
}

import { matchAcrossCopies } from "./errors.js";

const defaultAdvice =
  "Histories can't be merged: keep the data directories of one, and move the others away";

/**
 * The node has found a split brain: two versions of the cluster's data that can change independently. The evidence is a
 * running copy of its data directory, another cluster at the addresses of its peers, or a leader that contradicts a
 * committed entry. The node's data is left unchanged.
 */
export class SplitBrainError extends Error {
  /** Identifies the class in logs and stack traces. */
  override readonly name = "SplitBrainError";
  /** Stable across releases, unlike the message. */
  readonly code = "SPLIT_BRAIN";

  /** @internal */
  constructor(evidence: string, advice = defaultAdvice) {
    super(`${evidence}. ${advice} (see "npx mprpc-raft docs cluster split-brain")`);
  }

  static {
    matchAcrossCopies(this, "SplitBrainError");
  }
}

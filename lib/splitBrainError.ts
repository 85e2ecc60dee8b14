/**
 * The node has proof that a second history exists: a running copy of its data directory, another cluster in the place
 * of its peers, or a leader that contradicts a committed entry. Its data is left unchanged.
 */
export class SplitBrainError extends Error {
  /** Identifies the class in logs and stack traces. */
  override readonly name = "SplitBrainError";
  /** Stable across releases, unlike the message. */
  readonly code = "SPLIT_BRAIN";

  /** @internal */
  constructor(evidence: string) {
    super(
      `${evidence}. Histories can't be merged: keep the data directories of one, and move the others away (see "npx mprpc-raft docs cluster split-brain")`,
    );
  }
}

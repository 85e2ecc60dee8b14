/**
 * Batches ReadIndex requests (thesis §6.4) into rounds. A round is confirmed once a quorum has responded to
 * AppendEntries requests, including heartbeats, that were sent after the round started. Reads that arrive during a
 * round share the next one.
 */
export class ReadRounds {
  /** The most recently started round. */
  #begun = 0;
  /** True if reads are waiting for the next round. */
  #gathering = false;
  /** True while the latest round is waiting for a quorum. */
  #isOpen = false;
  #readIndex = 0;

  /** The round number to attach to outgoing requests. */
  get stamp(): number {
    return this.#begun;
  }

  get isOpen(): boolean {
    return this.#isOpen;
  }

  get canBegin(): boolean {
    return this.#gathering && !this.#isOpen;
  }

  /** Adds a read and returns the round that will confirm it. */
  join(): number {
    this.#gathering = true;
    return this.#begun + 1;
  }

  /** Starts the next round, whose reads must observe all entries up to `readIndex`. */
  begin(readIndex: number): void {
    this.#begun++;
    this.#gathering = false;
    this.#isOpen = true;
    this.#readIndex = readIndex;
  }

  /**
   * Completes the open round if `quorumRound` has reached it and its read index is committed. Without the commit check,
   * a leader failure could leave reads waiting forever for an uncommitted index.
   */
  confirm(quorumRound: number, commitIndex: number): { round: number; index: number } | null {
    if (!this.#isOpen || quorumRound < this.#begun || commitIndex < this.#readIndex) return null;
    this.#isOpen = false;
    return { round: this.#begun, index: this.#readIndex };
  }
}

type ReadIndexCallback = (index: number) => void;

/**
 * Batches a follower's linearizable reads into ReadIndex requests to the leader (thesis §6.4). One request is in flight
 * at a time. Reads that arrive in the meantime must wait for the next request, because the leader may have chosen the
 * current read index before they arrived.
 */
export class FollowerReads {
  readonly #requestReadIndex: (done: ReadIndexCallback) => void;
  readonly #schedule: (task: () => void) => void;
  /** The reads covered by the in-flight request; empty if there is none. */
  #inflight: readonly ReadIndexCallback[] = [];
  #waiting: ReadIndexCallback[] = [];

  /**
   * @param requestReadIndex sends one request. `done` receives -1 if no leader responds.
   * @param schedule runs a task at the end of the tick, so that the reads of one tick share a request.
   */
  constructor(
    requestReadIndex: (done: ReadIndexCallback) => void,
    schedule: (task: () => void) => void,
  ) {
    this.#schedule = schedule;
    this.#requestReadIndex = requestReadIndex;
  }

  add(done: ReadIndexCallback): void {
    if (this.#waiting.push(done) === 1 && this.#inflight.length === 0)
      this.#schedule(this.#sendNext);
  }

  /** Retries all reads on the new leader, because the in-flight request may never complete. */
  leaderChanged(): void {
    if (this.#inflight.length === 0) return;
    this.#waiting.unshift(...this.#inflight);
    this.#sendNext();
  }

  readonly #sendNext = (): void => {
    const inflight = this.#waiting;
    this.#waiting = [];
    this.#inflight = inflight;
    this.#requestReadIndex((index) => {
      // Stale response: the reads were retried on a new leader.
      if (this.#inflight !== inflight) return;
      this.#inflight = [];
      if (this.#waiting.length > 0) this.#schedule(this.#sendNext);
      for (const done of inflight) done(index);
    });
  };
}

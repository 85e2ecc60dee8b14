type Done = (index: number) => void;

/**
 * Batches a follower's linearizable reads into ReadIndex requests to the leader (thesis §6.4). One request is in flight
 * at a time. Reads that arrive in the meantime must wait for the next request, because the leader may have chosen the
 * current read index before they arrived.
 */
export class FollowerReads {
  readonly #askLeader: (done: Done) => void;
  /** The reads covered by the in-flight request; empty if there is none. */
  #asked: readonly Done[] = [];
  #waiting: Done[] = [];

  /** @param requestReadIndex sends one request. `done` receives -1 if no leader responds. */
  constructor(askLeader: (done: Done) => void) {
    this.#askLeader = askLeader;
  }

  add(done: Done): void {
    this.#waiting.push(done);
    if (this.#asked.length === 0) this.#askNext();
  }

  /** Retries all reads on the new leader, because the in-flight request may never complete. */
  leaderChanged(): void {
    if (this.#asked.length === 0) return;
    this.#waiting.unshift(...this.#asked);
    this.#askNext();
  }

  #askNext(): void {
    const asked = this.#waiting;
    this.#waiting = [];
    this.#asked = asked;
    this.#askLeader((index) => {
      // Stale response: the reads were retried on a new leader.
      if (this.#asked !== asked) return;
      this.#asked = [];
      if (this.#waiting.length > 0) this.#askNext();
      for (const done of asked) done(index);
    });
  }
}

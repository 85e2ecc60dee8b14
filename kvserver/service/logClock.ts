/**
 * The replicated clock, which counts the milliseconds during which the cluster has had a leader. A leader continues
 * from the last timestamp in its log using its monotonic clock, so wall-clock changes never expire a session. Every
 * entry carries its timestamp, so all replicas expire the same sessions.
 *
 * The clock is stopped until `lead` is called. Raft may accept a write just before that, and such a write must not be
 * stamped with the machine's time.
 */
export class LogClock {
  readonly #now: () => number;
  /** The log time at local monotonic time `#baseAt`. */
  #base = 0;
  #baseAt = 0;
  #isLeader = false;

  constructor(now: () => number) {
    this.#now = now;
  }

  /** Starts the clock when this node becomes the leader. `logTimeMs` is the last timestamp in the log. */
  lead(logTimeMs: number): void {
    this.#set(logTimeMs);
    this.#isLeader = true;
  }

  /** Stops the clock when this node loses leadership. */
  follow(): void {
    this.#isLeader = false;
  }

  /** Advances the clock to an applied entry's timestamp. A new leader may still apply entries from earlier terms. */
  reached(logTimeMs: number): void {
    if (logTimeMs > this.timeMs) this.#set(logTimeMs);
  }

  /** The timestamp for a new entry, in integer milliseconds. */
  get timeMs(): number {
    return this.#isLeader ? this.estimateMs : this.#base;
  }

  /** Like `timeMs`, but also advances on a follower, where it lags slightly behind the leader's clock. */
  get estimateMs(): number {
    return this.#base + Math.floor(this.#now() - this.#baseAt);
  }

  #set(logTimeMs: number): void {
    this.#base = logTimeMs;
    this.#baseAt = this.#now();
  }
}

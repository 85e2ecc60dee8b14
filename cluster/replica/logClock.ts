/** A longer gap between two readings is a pause of this process or a leap of its clock, and is not counted. */
export const maxGapMs = 500;
/** The clock stops this long after the log last made progress. */
export const maxStallMs = 1000;

/**
 * The replicated clock, which counts the milliseconds during which the cluster could serve writes. The leader stamps
 * every entry with it, so all replicas see the same time at the same index.
 *
 * It never runs faster than real time: a leader starts from a timestamp that is already in the log, and adds only what
 * its monotonic clock has measured since. It does not count elections, pauses of the leader, or time in which the
 * leader can't commit, because clients can't renew a lease then. A state machine that needs the clock while the log is
 * idle keeps it running by logging commands.
 */
export class LogClock {
  readonly #now: () => number;
  #isLeader = false;
  /** The applied log time, and the local time at which it was applied. */
  #appliedMs = 0;
  #appliedAt = 0;
  /** The leader's log time as of the local time `#readAt`. */
  #leaderMs = 0;
  #readAt = 0;
  /** The log time at which the clock stops, unless the log makes progress. */
  #limitMs = 0;

  constructor(now: () => number) {
    this.#now = now;
  }

  /** Called when this node loses leadership or is elected, possibly for a consecutive term. */
  roleChanged(isLeader: boolean): void {
    this.#isLeader = isLeader;
    this.#leaderMs = this.#appliedMs;
    this.#readAt = this.#now();
    this.keepRunning();
  }

  /** Called after entries have been applied. A new leader may still be applying entries from earlier terms. */
  reached(logTimeMs: number): void {
    this.#advance();
    this.#appliedMs = logTimeMs;
    this.#appliedAt = this.#readAt;
    this.#leaderMs = Math.max(this.#leaderMs, logTimeMs);
    this.keepRunning();
  }

  /** Lets the clock run for another `maxStallMs`. */
  keepRunning(): void {
    this.#limitMs = this.#leaderMs + maxStallMs;
  }

  /**
   * The timestamp for a new entry, in integer milliseconds. It does not advance before `roleChanged`, although Raft may
   * accept a write just before that call.
   */
  get timeMs(): number {
    if (!this.#isLeader) return this.#appliedMs;
    this.#advance();
    return Math.floor(this.#leaderMs);
  }

  /** Like `timeMs`, but also advances on a follower, where it lags slightly behind the leader's clock. */
  get estimateMs(): number {
    if (this.#isLeader) return this.timeMs;
    return this.#appliedMs + Math.floor(Math.min(this.#now() - this.#appliedAt, maxStallMs));
  }

  #advance(): void {
    const now = this.#now();
    const gapMs = now - this.#readAt;
    if (gapMs <= maxGapMs) this.#leaderMs = Math.min(this.#leaderMs + gapMs, this.#limitMs);
    this.#readAt = now;
  }
}

import type { RaftEnvironment } from "../../lib/environment.js";
import type { RaftCore } from "../core/raftCore.js";

/**
 * Tells the core the time. If a tick comes late, this process did not run for a while: it was stopped, or
 * its event loop was busy. Messages of the other nodes and of the disk may then wait to be read, so no
 * timeout expires before they have been.
 */
export class CoreClock {
  readonly #environment: RaftEnvironment;
  readonly #onDeadline: () => void;
  readonly #graceMs: number;
  /** No timeout expires before this time. */
  #graceUntil = -Infinity;
  /** The deadline that was put off last. */
  #graceFor = NaN;
  #diskStepsSeen = 0;
  /** The time of the last tick. */
  nowMs = 0;
  #cancelTimer: (() => void) | null = null;
  /** When the timer fires; Infinity without one. */
  #timerAt = Infinity;

  constructor(environment: RaftEnvironment, minElectionTimeoutMs: number, onDeadline: () => void) {
    this.#environment = environment;
    this.#graceMs = minElectionTimeoutMs / 4;
    this.#onDeadline = onDeadline;
  }

  /** @param diskSteps {@link Persister.diskSteps} */
  tick(core: RaftCore, diskSteps: number): void {
    const now = this.#environment.now();
    this.nowMs = now;
    if (diskSteps !== this.#diskStepsSeen) {
      this.#diskStepsSeen = diskSteps;
      core.diskMoved(now);
    }
    if (this.#isInGrace(core.nextDeadline, now)) core.advance(now);
    else core.tick(now);
  }

  /** When `tick` must be called at the latest. */
  deadline(core: RaftCore): number {
    return Math.max(core.nextDeadline, this.#graceUntil);
  }

  /**
   * Makes sure that `onDeadline` is called at the deadline or before. The deadline mostly moves away, and
   * then the timer stays as it is: setting it anew each time would cost more than waking up too early.
   */
  arm(core: RaftCore): void {
    const deadline = this.deadline(core);
    if (deadline >= this.#timerAt) return;
    this.#cancelTimer?.();
    this.#timerAt = deadline;
    const waitMs = Math.ceil(Math.max(0, deadline - this.#environment.now()));
    this.#cancelTimer = this.#environment.setTimer(waitMs, () => {
      this.#cancelTimer = null;
      this.#timerAt = Infinity;
      this.#onDeadline();
    });
  }

  /** No timer is set any more. */
  stop(): void {
    this.#cancelTimer?.();
    this.#cancelTimer = null;
    this.#timerAt = -Infinity;
  }

  #isInGrace(deadline: number, now: number): boolean {
    if (now < this.#graceUntil) return true;
    // Each deadline is put off once only: a process that is always late must decide in the end.
    if (now - deadline < this.#graceMs || deadline === this.#graceFor) return false;
    this.#graceFor = deadline;
    this.#graceUntil = now + this.#graceMs;
    return true;
  }
}

import type { RaftEnvironment } from "../../lib/environment.js";
import type { RaftCore } from "../core/raftCore.js";

/**
 * Drives the core's clock. A late tick means that the process was paused or its event loop was blocked. Peer messages
 * and disk completions may then be queued, so timeouts are deferred for a grace period in which they can be processed.
 */
export class CoreClock {
  readonly #environment: RaftEnvironment;
  readonly #onDeadline: () => void;
  readonly #graceMs: number;
  /** No timeout expires before this time. */
  #graceUntil = -Infinity;
  /** The deadline that was most recently deferred. */
  #graceFor = NaN;
  #diskStepsSeen = 0;
  /** The time of the last tick. */
  nowMs = 0;
  #cancelTimer: (() => void) | null = null;
  /** When the timer fires, or Infinity if no timer is set. */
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
      core.diskProgressed(now);
    }
    if (this.#isInGrace(core.nextDeadline, now)) core.advance(now);
    else core.tick(now);
  }

  /** Returns the latest time by which `tick` must be called. */
  deadline(core: RaftCore): number {
    return Math.max(core.nextDeadline, this.#graceUntil);
  }

  /**
   * Ensures that `onDeadline` is called no later than the deadline. The timer is not reset when the deadline moves
   * later, which is the common case: an early wakeup is cheaper than rescheduling.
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

  /** Cancels the timer and prevents it from being armed again. */
  stop(): void {
    this.#cancelTimer?.();
    this.#cancelTimer = null;
    this.#timerAt = -Infinity;
  }

  #isInGrace(deadline: number, now: number): boolean {
    if (now < this.#graceUntil) return true;
    // Defer each deadline only once, so that timeouts still fire in a process that is always overloaded.
    if (now - deadline < this.#graceMs || deadline === this.#graceFor) return false;
    this.#graceFor = deadline;
    this.#graceUntil = now + this.#graceMs;
    return true;
  }
}

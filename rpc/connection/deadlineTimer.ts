import { inBackground } from "../../lib/background.js";
import { maxTimerMs } from "../../lib/environment.js";
import { clearTimeout, performance, setTimeout } from "../../lib/timers.js";

/** Minimum interval between scans for expired deadlines. */
const deadlineScanMs = 1;

/** Returns the timeout to send for `deadline`: at least 1 ms, and rounded up, except for floating-point error. */
export function toTimeoutMs(deadline: number, now: number): number {
  return Math.max(1, Math.ceil(deadline - now - 1e-3));
}

/**
 * Tracks the deadlines of many calls with a single timer, because a timer per call would cost more than the call
 * itself. With similar timeouts, a new call costs one comparison, since the timer is already armed for an earlier
 * deadline. When it fires, `scan` visits all in-flight calls.
 */
export class DeadlineTimer {
  readonly #scan: (now: number) => number;
  #timer: NodeJS.Timeout | null = null;
  /** Time at which the timer fires, in `performance.now` time. */
  #at = Infinity;

  /** `scan` expires the calls overdue at `now` and returns the earliest remaining deadline, or Infinity. */
  constructor(scan: (now: number) => number) {
    this.#scan = scan;
  }

  /** Ensures that `scan` runs at `deadline`. */
  watch(deadline: number, now?: number): void {
    if (deadline < this.#at) this.#arm(deadline, now ?? performance.now());
  }

  clear(): void {
    if (this.#timer !== null) clearTimeout(this.#timer);
    this.#timer = null;
    this.#at = Infinity;
  }

  #arm(deadline: number, now: number): void {
    this.clear();
    this.#at = deadline;
    // Round up, or the timer could fire early and need rearming.
    const delay = Math.max(Math.ceil(deadline - now), deadlineScanMs);
    this.#timer = inBackground(() => setTimeout(this.#fire, Math.min(delay, maxTimerMs)));
    // An in-flight call's socket keeps the process alive; the timer must not.
    this.#timer.unref();
  }

  readonly #fire = (): void => {
    this.#timer = null;
    this.#at = Infinity;
    const now = performance.now();
    const next = this.#scan(now);
    if (next < Infinity) this.watch(next, now);
  };
}

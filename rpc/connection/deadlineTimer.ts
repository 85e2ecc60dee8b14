import { maxTimerMs } from "../../lib/environment.js";

/** Minimum interval between scans for expired deadlines. */
const deadlineScanMs = 1;

/**
 * Watches the deadlines of many calls with one timer, because a timer for each call would cost more
 * than the call itself. A new call costs one comparison: with similar timeouts the timer is already
 * set for an earlier deadline. When it fires, `scan` goes over all running calls.
 */
export class DeadlineTimer {
  readonly #scan: (now: number) => number;
  #timer: NodeJS.Timeout | null = null;
  /** When the timer fires, by the clock of `performance.now`. */
  #at = Infinity;

  /** `scan` ends the calls overdue at `now` and returns the earliest deadline left, or Infinity. */
  constructor(scan: (now: number) => number) {
    this.#scan = scan;
  }

  /** Makes sure that `scan` runs at `deadline`. */
  watch(deadline: number, now: number): void {
    if (deadline < this.#at) this.#arm(deadline, now);
  }

  clear(): void {
    if (this.#timer !== null) clearTimeout(this.#timer);
    this.#timer = null;
    this.#at = Infinity;
  }

  #arm(deadline: number, now: number): void {
    this.clear();
    this.#at = deadline;
    // Rounded up: a timer that fires early would find nothing and fire again.
    const delay = Math.max(Math.ceil(deadline - now), deadlineScanMs);
    this.#timer = setTimeout(this.#fire, Math.min(delay, maxTimerMs));
    // A running call keeps the process alive by its socket; the timer must not.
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

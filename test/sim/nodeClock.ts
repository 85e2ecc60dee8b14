import type { VirtualClock } from "../support/virtualClock.js";

/** A node's local clock, which can drift, change its rate and jump forward. */
export class NodeClock {
  /** The error of the wall clock, which may be set in both directions. */
  wallErrorMs = 0;
  readonly #clock: VirtualClock;
  #rate: number;
  /** The clock's reading and the simulated time at the last rate change. */
  #shown: number;
  #since: number;

  constructor(clock: VirtualClock, start: number, rate: number) {
    this.#clock = clock;
    this.#rate = rate;
    this.#shown = start;
    this.#since = clock.now;
  }

  get now(): number {
    return this.#shown + (this.#clock.now - this.#since) * this.#rate;
  }

  /** The Unix time in milliseconds. */
  readonly wallClock = (): number =>
    Math.floor(Date.UTC(2027, 0) + this.#clock.now + this.wallErrorMs);

  /** Converts `ms` on this clock to simulated time, at the current rate. */
  lasts(ms: number): number {
    return ms / this.#rate;
  }

  runAt(rate: number): void {
    this.#shown = this.now;
    this.#since = this.#clock.now;
    this.#rate = rate;
  }

  /** Moves the clock forward, as after a suspend. A monotonic clock never goes back. */
  leap(ms: number): void {
    this.#shown += Math.max(0, ms);
  }
}

/** Returns the maximum relative drift between the fastest and slowest clocks, in ppm. */
export function tightBoundPpm(maxClockDrift: number): number {
  return 1_000_000 * ((1 + maxClockDrift) / (1 - maxClockDrift) - 1);
}

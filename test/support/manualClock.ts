import type { Clock } from "../../clerk/index.js";

/** A paused clock. */
export class ManualClock implements Clock {
  /** Timers of up to a minute, whose owners wait for a time of day. */
  readonly timers = new Set<() => void>();
  /** Longer timers, with their remaining milliseconds. */
  readonly timeouts = new Map<() => void, number>();
  #ms: number;

  constructor(time: string) {
    this.#ms = Date.parse(time);
  }

  now(): number {
    return this.#ms;
  }

  setTimer(ms: number, task: () => void): () => void {
    if (ms > 60_000) {
      this.timeouts.set(task, ms);
      return () => void this.timeouts.delete(task);
    }
    this.timers.add(task);
    return () => void this.timers.delete(task);
  }

  /** Lets time pass. */
  advance(ms: number): void {
    this.jump(ms);
    for (const [task, leftMs] of this.timeouts) {
      if (leftMs > ms) this.timeouts.set(task, leftMs - Math.max(ms, 0));
      else if (this.timeouts.delete(task)) task();
    }
  }

  /** Sets the clock, and fires all short timers, whose owners then read it. */
  jump(ms: number): void {
    this.#ms += ms;
    for (const task of this.timers) if (this.timers.delete(task)) task();
  }
}

import { randomBytes } from "node:crypto";
import { performance } from "node:perf_hooks";
import { turn } from "./tick.js";

/** Maximum delay of a Node.js timer. A longer delay fires immediately. */
export const maxTimerMs = 2 ** 31 - 1;

/** Cancels a timer when it is called. */
export interface Timer {
  (): void;
  /** Sets whether the timer keeps the process alive. At first it does. */
  setRef?(alive: boolean): void;
}

/** Clock, random numbers and timers. Tests and simulations have their own. */
export interface Environment {
  /** Milliseconds of a clock that never goes back. */
  now(): number;
  /** Uniform in [0, 1). */
  random(): number;
  /** Calls `task` once, `ms` from now. 0: in the next turn of the event loop, after new input was read. */
  setTimer(ms: number, task: () => void): Timer;
}

export interface RaftEnvironment extends Environment {
  /**
   * Calls `task` once, at the end of this turn of the event loop; or earlier, with `soon`, if nothing else
   * waits for that.
   */
  schedule(task: () => void, soon?: boolean): void;
}

export interface ClerkEnvironment extends Environment {
  /** Bytes for the ids of sessions. No two Clerks may get the same bytes. */
  randomBytes(count: number): Uint8Array;
}

export const realEnvironment: RaftEnvironment & ClerkEnvironment = {
  // The import is faster than the global `performance`, which is looked up at each use.
  now: () => performance.now(),
  random: () => Math.random(),
  randomBytes,
  setTimer(ms, task) {
    if (ms === 0) return nextTick(task);
    const timer = setTimeout(task, ms);
    return Object.assign(() => clearTimeout(timer), {
      setRef: (alive: boolean) => void (alive ? timer.ref() : timer.unref()),
    });
  },
  schedule: (task, soon) => turn.work(task, soon),
};

/** `setTimeout` would wait for a millisecond at least. */
function nextTick(task: () => void): Timer {
  const immediate = setImmediate(task);
  return Object.assign(() => clearImmediate(immediate), {
    setRef: (alive: boolean) => void (alive ? immediate.ref() : immediate.unref()),
  });
}

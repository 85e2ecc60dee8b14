import { type Clock } from "../../clerk/index.js";
import { clearTimeout, dateNow, setTimeout } from "../../lib/timers.js";

/** Runs like the system clock, and can also jump ahead. */
export class TestClock implements Clock {
  #offsetMs = 0;
  /** Each function rearms one timer. */
  readonly #timers = new Set<() => void>();

  now(): number {
    return dateNow() + this.#offsetMs;
  }

  setTimer(ms: number, task: () => void): () => void {
    const dueMs = this.now() + ms;
    let timer: NodeJS.Timeout | undefined;
    const cancel = (): void => {
      clearTimeout(timer);
      this.#timers.delete(arm);
    };
    const fire = (): void => {
      cancel();
      task();
    };
    const arm = (): void => {
      clearTimeout(timer);
      timer = setTimeout(fire, Math.max(0, dueMs - this.now()));
    };
    this.#timers.add(arm);
    arm();
    return cancel;
  }

  advance(ms: number): void {
    this.#offsetMs += ms;
    for (const arm of this.#timers) arm();
  }
}

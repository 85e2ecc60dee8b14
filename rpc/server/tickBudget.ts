import { tick } from "../../lib/tick.js";
import { Fifo } from "../connection/fifo.js";

/** Time per tick for client requests, after which timers and privileged clients run. */
const maxRequestMsPerTick = 10;

/** Requests between clock reads, which are too slow to do per request. */
const requestsPerClockCheck = 64;

/**
 * Limits the total time spent on client requests per event-loop iteration. Otherwise a hundred connections opening
 * streams could delay timers and heartbeats beyond the election timeout.
 */
export class TickBudget {
  /** Connections to resume in a later tick, in FIFO order. */
  readonly #waiting = new Fifo<() => void>();
  #isScheduled = false;
  #tick = 0;
  #requestsUntilCheck = requestsPerClockCheck;
  /** Set at the tick's first clock check, so that ticks with few requests never read the clock. */
  #untilMs = 0;
  #isSpent = false;

  /** Charges for `requests` requests or equivalent work. Returns true if this tick has budget left. */
  spend(requests: number): boolean {
    // While connections are waiting, the next tick's budget is reserved for them.
    if (this.#tick !== tick.count && this.#waiting.length === 0) this.#refill();
    this.#requestsUntilCheck -= requests;
    if (this.#requestsUntilCheck <= 0) this.#checkClock();
    return !this.#isSpent;
  }

  /** Runs `task` now if this tick has budget left; otherwise defers it like `wait`. */
  run(task: () => void): void {
    if (this.spend(0)) task();
    else this.wait(task);
  }

  /** Calls `resume` in a later tick with budget left, after the connections already waiting. */
  wait(resume: () => void): void {
    this.#waiting.push(resume);
    this.#schedule();
  }

  #checkClock(): void {
    this.#requestsUntilCheck = requestsPerClockCheck;
    const nowMs = performance.now();
    this.#untilMs ||= nowMs + maxRequestMsPerTick;
    this.#isSpent = nowMs >= this.#untilMs;
  }

  #refill(): void {
    this.#tick = tick.count;
    this.#requestsUntilCheck = requestsPerClockCheck;
    this.#untilMs = 0;
    this.#isSpent = false;
  }

  #schedule(): void {
    if (this.#isScheduled || this.#waiting.length === 0) return;
    this.#isScheduled = true;
    setImmediate(() => this.#nextTick());
  }

  #nextTick(): void {
    this.#isScheduled = false;
    this.#refill();
    for (let count = this.#waiting.length; count > 0 && !this.#isSpent; count--)
      this.#waiting.shift()!();
    this.#schedule();
  }
}

import { turn } from "../../lib/tick.js";
import { Fifo } from "../connection/fifo.js";

/** Time per tick for client requests, after which timers and privileged clients run. */
const maxRequestMsPerTick = 10;

/** Reading the clock for each request would slow down cheap calls. */
const requestsPerLookAtClock = 64;

/**
 * Limits the time that the requests of all clients together take in one turn of the event loop. Otherwise a hundred
 * connections that open streams would hold up timers and heartbeats for longer than an election timeout.
 */
export class TickBudget {
  /** Connections that go on in a later turn, in this order. */
  readonly #waiting = new Fifo<() => void>();
  #isScheduled = false;
  #turn = 0;
  #requestsUntilLook = requestsPerLookAtClock;
  /** Set by the first look at the clock in a turn, so that turns with few requests need no clock. */
  #untilMs = 0;
  #isSpent = false;

  /** Counts requests, or work that takes as long. Returns whether there is time for more in this turn. */
  spend(requests: number): boolean {
    // While connections wait, the time of the next turn belongs to them.
    if (this.#turn !== turn.count && this.#waiting.length === 0) this.#refill();
    this.#requestsUntilLook -= requests;
    if (this.#requestsUntilLook <= 0) this.#lookAtClock();
    return !this.#isSpent;
  }

  /** Runs `task` now if this turn has time left, and otherwise as `wait` does. */
  run(task: () => void): void {
    if (this.spend(0)) task();
    else this.wait(task);
  }

  /** Calls `goOn` in a later turn that has time left, after all connections that wait already. */
  wait(goOn: () => void): void {
    this.#waiting.push(goOn);
    this.#schedule();
  }

  #lookAtClock(): void {
    this.#requestsUntilLook = requestsPerLookAtClock;
    const nowMs = performance.now();
    this.#untilMs ||= nowMs + maxRequestMsPerTick;
    this.#isSpent = nowMs >= this.#untilMs;
  }

  #refill(): void {
    this.#turn = turn.count;
    this.#requestsUntilLook = requestsPerLookAtClock;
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

import type { VirtualClock } from "../../support/virtualClock.js";
import type { VirtualNode } from "../sockets/virtualNode.js";

const settled = Promise.resolve();
/** The real functions, which `VirtualNode` replaces during a run. */
const realSetImmediate = setImmediate;
const realNextTick = process.nextTick;
/** A run with more events is in an endless loop. */
const maxEvents = 20_000_000;
/** After so many events comes a turn of the real event loop. */
const eventsPerTick = 64;

/** Lets one simulated event happen after the other. */
export class EventLoop {
  readonly #clock: VirtualClock;
  readonly #sockets: VirtualNode | null;
  readonly #afterEach: () => void;
  #events = 0;

  /** @param afterEach looks at what an event has done. An error that it throws ends the run. */
  constructor(clock: VirtualClock, sockets: VirtualNode | null, afterEach: () => void) {
    this.#clock = clock;
    this.#sockets = sockets;
    this.#afterEach = afterEach;
  }

  get events(): number {
    return this.#events;
  }

  /** @returns whether `isDone` became true by `deadline`. */
  runUntil(deadline: number, isDone: () => boolean): Promise<boolean> {
    return new Promise((resolve, reject) => {
      const next = (): void => {
        try {
          this.#afterEach();
          if (isDone()) resolve(true);
          else if (this.#clock.step(deadline)) this.#settle(next);
          else resolve(isDone());
        } catch (error) {
          reject(error);
        }
      };
      next();
    });
  }

  /** Resolves after all that the last event has caused. */
  endTurn(): Promise<void> {
    return new Promise((resolve) => this.#endTurn(resolve));
  }

  /**
   * Calls `next` after all promise reactions, for which a tick is enough. A turn of the event loop
   * costs several times as much, so it comes only now and then, for real immediates.
   */
  #settle(next: () => void): void {
    if (++this.#events > maxEvents) throw new Error(`more than ${maxEvents} events`);
    if (this.#events % eventsPerTick === 0) realSetImmediate(() => this.#endTurn(next));
    else this.#endTurn(next);
  }

  #endTurn(next: () => void): void {
    const sockets = this.#sockets;
    const isOver = (): void => {
      if (sockets?.settle() === true) this.#endTurn(next);
      else next();
    };
    // From a promise reaction, because a tick that schedules a tick would delay all reactions.
    void settled.then(() => realNextTick(sockets === null ? next : isOver));
  }
}

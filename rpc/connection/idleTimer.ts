import { clearTimeout, setTimeout } from "../../lib/timers.js";

export interface IdleTimerOwner {
  /** Number of calls in flight. On a server, this includes a partially received request. */
  readonly callsRunning: number;
  /** Total number of calls started. */
  readonly callsBegun: number;
  /** Called when there have been no calls for the entire idle timeout. */
  onIdle(): void;
}

/** Timer checks per idle timeout, so `onIdle` may fire up to 25% late. */
const checksPerTimeout = 4;

/** Detects idle connections. It adds no per-call cost, because it only samples two counters periodically. */
export class IdleTimer {
  readonly #owner: IdleTimerOwner;
  #timer: NodeJS.Timeout | null = null;
  #idleMs = 0;
  #callsBegun = 0;
  #idleChecks = 0;

  constructor(owner: IdleTimerOwner) {
    this.#owner = owner;
  }

  /** Starts or restarts the timer; 0 disables it. */
  start(idleMs: number): void {
    this.stop();
    this.#idleMs = idleMs;
    this.#idleChecks = 0;
    this.#callsBegun = this.#owner.callsBegun;
    if (idleMs > 0) this.#wait();
  }

  stop(): void {
    if (this.#timer !== null) clearTimeout(this.#timer);
    this.#timer = null;
  }

  #wait(): void {
    this.#timer = setTimeout(this.#check, Math.max(1, this.#idleMs / checksPerTimeout));
    this.#timer.unref();
  }

  readonly #check = (): void => {
    const { callsRunning, callsBegun } = this.#owner;
    const idle = callsRunning === 0 && callsBegun === this.#callsBegun;
    this.#callsBegun = callsBegun;
    this.#idleChecks = idle ? this.#idleChecks + 1 : 0;
    if (this.#idleChecks < checksPerTimeout) this.#wait();
    else this.#owner.onIdle();
  };
}

import type { SimProcess } from "./simTcp.js";
import { replaceTimers } from "../../../lib/timers.js";

interface Immediate {
  readonly process: SimProcess | null;
  readonly task: () => void;
}

const real = { setImmediate: globalThis.setImmediate, nextTick: process.nextTick };

/** Replaces `setImmediate` and `process.nextTick` during a run, so that their tasks run before virtual time advances. */
export class VirtualTicks {
  protected running: SimProcess | null = null;
  #immediates: Immediate[] = [];
  /** Whether `process.nextTick` was called since the last `settle`. */
  #hasTicked = false;

  /** Makes `process` the current process. */
  enter(process: SimProcess): void {
    this.running = process;
  }

  install(): void {
    Object.assign(globalThis, {
      setImmediate: (task: () => void) =>
        void this.#immediates.push({ process: this.running, task }),
    });
    process.nextTick = this.#nextTick;
    // A subclass may have replaced the global `setTimeout` too.
    replaceTimers({ setTimeout, clearTimeout, setImmediate, nextTick: this.#nextTick });
  }

  uninstall(): void {
    globalThis.setImmediate = real.setImmediate;
    process.nextTick = real.nextTick;
    replaceTimers({});
  }

  /** Runs pending immediates; call after draining ticks and microtasks. Returns whether more work may be pending. */
  settle(): boolean {
    // A tick after each message to its main process, Vitest restores the function that it saw before the message.
    if (process.nextTick !== this.#nextTick) {
      process.nextTick = this.#nextTick;
      return true;
    }
    if (this.#hasTicked) {
      this.#hasTicked = false;
      return true;
    }
    const due = this.#immediates;
    if (due.length === 0) return false;
    this.#immediates = [];
    for (const { process, task } of due) {
      this.running = process;
      task();
    }
    return true;
  }

  readonly #nextTick = (task: (...args: unknown[]) => void, ...args: unknown[]): void => {
    this.#hasTicked = true;
    const owner = this.running;
    real.nextTick(() => {
      // Another process may have run since, in the same event.
      this.running = owner;
      task(...args);
    });
  };
}

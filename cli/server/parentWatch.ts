import { EventEmitter } from "node:events";
import { platform } from "../../lib/platform.js";
import type { SignalSource } from "./launcher.js";

/** The part of `process` that `stopWhenParentDies` needs. */
export interface ChildSide {
  /** Undefined if the process was started without an IPC channel. Remains set after the channel closes. */
  readonly send?: unknown;
  readonly connected: boolean;
  readonly channel?: { unref(): void } | null | undefined;
  once(event: "disconnect", listener: () => void): unknown;
}

/**
 * Calls `callback` once when the parent launcher exits. The OS closes the IPC channel even after kill -9, so no node is
 * orphaned. Does nothing without an IPC channel, and does not keep the process alive.
 */
export function stopWhenParentDies(callback: () => void, self: ChildSide = process): void {
  if (self.send === undefined) return;
  if (!self.connected) {
    callback();
    return;
  }
  self.once("disconnect", callback);
  self.channel?.unref();
}

/** Interval at which `ScriptSignals` checks that the parent process is alive. */
const parentCheckMs = 200;
/** Signals within this interval are treated as a single Ctrl-C. */
const sameSignalMs = 500;

/**
 * Signal source for a process that runs as a package manager script. It differs from `process` in two ways:
 *
 * - The parent's exit is reported as SIGTERM, because npm can't forward SIGKILL, and a shell between the two may
 *   exit on a signal without forwarding it.
 * - Ctrl-C is reported once, although both the terminal and npm send it.
 */
export class ScriptSignals implements SignalSource {
  readonly #listeners = new EventEmitter();
  #lastSignalAt = -Infinity;

  constructor() {
    const parent = process.ppid;
    const timer = setInterval(() => {
      if (!platform.hasLostParent(parent)) return;
      clearInterval(timer);
      if (this.#lastSignalAt === -Infinity) this.#onSignal("SIGTERM");
    }, parentCheckMs);
    timer.unref();
  }

  on(signal: NodeJS.Signals, listener: () => void): void {
    this.#listeners.on(signal, listener);
    process.on(signal, this.#onSignal);
  }

  off(signal: NodeJS.Signals, listener: () => void): void {
    this.#listeners.off(signal, listener);
    process.off(signal, this.#onSignal);
  }

  readonly #onSignal = (signal: NodeJS.Signals): void => {
    const now = performance.now();
    if (now - this.#lastSignalAt < sameSignalMs) return;
    this.#lastSignalAt = now;
    this.#listeners.emit(signal);
  };
}

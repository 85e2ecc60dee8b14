import { EventEmitter } from "node:events";
import { platform } from "../../lib/platform.js";
import type { SignalSource } from "./launcher.js";

/** The part of `process` that `stopWhenParentDies` needs. */
export interface ChildSide {
  /** Undefined when the process was started without an IPC channel. Stays when the channel closes. */
  readonly send?: unknown;
  readonly connected: boolean;
  readonly channel?: { unref(): void } | null | undefined;
  once(event: "disconnect", listener: () => void): unknown;
}

/**
 * Calls `callback` once when the launcher that started this process has ended. The system closes the
 * IPC channel to the launcher even after kill -9, so that no node is left behind. Does nothing in a
 * process without a channel, and does not keep the process alive.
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

/** How often `ScriptSignals` checks whether the parent process still runs. */
const parentCheckMs = 200;
/** Two signals within this time come from one press of Ctrl-C. */
const sameSignalMs = 500;

/**
 * The signals of a process that a package manager runs as a script. They differ from those of
 * `process` in two ways:
 *
 * - The end of the parent counts as a SIGTERM, because npm can't pass a SIGKILL on.
 * - Ctrl-C counts once, although the terminal and npm both send it.
 */
export class ScriptSignals implements SignalSource {
  readonly #listeners = new EventEmitter();
  #heardAt = -Infinity;

  constructor() {
    const parent = process.ppid;
    const timer = setInterval(() => {
      if (!platform.hasLostParent(parent)) return;
      clearInterval(timer);
      if (this.#heardAt === -Infinity) this.#hear("SIGTERM");
    }, parentCheckMs);
    timer.unref();
  }

  on(signal: NodeJS.Signals, listener: () => void): void {
    this.#listeners.on(signal, listener);
    process.on(signal, this.#hear);
  }

  off(signal: NodeJS.Signals, listener: () => void): void {
    this.#listeners.off(signal, listener);
    process.off(signal, this.#hear);
  }

  readonly #hear = (signal: NodeJS.Signals): void => {
    const now = performance.now();
    if (now - this.#heardAt < sameSignalMs) return;
    this.#heardAt = now;
    this.#listeners.emit(signal);
  };
}

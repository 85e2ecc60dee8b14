import type { Logger } from "../lib/logger.js";
import { performance } from "../lib/timers.js";
import type { ServerErrorContext } from "./server/serverErrors.js";

/** Minimum interval between two log messages. */
const minIntervalMs = 5_000;

/** A rate-limited logger for problems that can occur many times per second. */
export class ThrottledLog {
  readonly #write: Logger["warn"];
  #loggedAt = -Infinity;

  /** @param write writes one log message. */
  constructor(write: Logger["warn"]) {
    this.#write = write;
  }

  add(fields: object, text: string): void {
    const now = performance.now();
    if (now - this.#loggedAt < minIntervalMs) return;
    this.#loggedAt = now;
    this.#write(fields, text);
  }
}

/**
 * Creates an `onError` handler for a provider. Logging is rate-limited per method, with one shared limit for connection
 * errors, so that an unauthenticated client cannot fill the disk by sending garbage.
 */
export function createCallErrorLogger(
  log: Logger,
  text: string,
): (err: Error, context: ServerErrorContext) => void {
  const logs = new Map<string, ThrottledLog>();
  return (err, { peer, method }) => {
    const methodLog = logs.get(method) ?? new ThrottledLog((...line) => log.warn(...line));
    logs.set(method, methodLog);
    methodLog.add({ err, peer, method }, text);
  };
}

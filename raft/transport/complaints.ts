import type { Logger } from "../../lib/logger.js";
import type { ServerErrorContext } from "../../rpc/server/serverErrors.js";

/** Minimum interval between two log messages. */
const quietMs = 5_000;

/** A rate-limited logger for problems that can occur many times per second. */
export class Complaints {
  readonly #tell: Logger["warn"];
  #toldAt = -Infinity;

  /** @param write writes one log message. */
  constructor(tell: Logger["warn"]) {
    this.#tell = tell;
  }

  add(fields: object, text: string): void {
    const now = performance.now();
    if (now - this.#toldAt < quietMs) return;
    this.#toldAt = now;
    this.#tell(fields, text);
  }
}

/**
 * Creates an `onError` handler for a provider. Logging is rate-limited per method, with one shared limit for connection
 * errors, so that an unauthenticated client cannot fill the disk by sending garbage.
 */
export function complaintsOfCalls(
  log: Logger,
  text: string,
): (err: Error, context: ServerErrorContext) => void {
  const complaints = new Map<string, Complaints>();
  return (err, { peer, method }) => {
    const ofMethod = complaints.get(method) ?? new Complaints((...line) => log.warn(...line));
    complaints.set(method, ofMethod);
    ofMethod.add({ err, peer, method }, text);
  };
}

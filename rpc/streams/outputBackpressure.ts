import type { Connection } from "../connection/connection.js";
import { rpcLimits, type RpcOptions } from "../options.js";

export interface DrainWaiter {
  /** Called when the output buffer has drained. */
  onDrain(): void;
}

/**
 * Schedules a connection's streams round-robin and keeps their buffered output small, so that they do not delay other
 * messages.
 */
export class OutputBackpressure {
  readonly #connection: Connection;
  /** Streams are paused while buffered output exceeds this. */
  readonly #maxOutputBytes: number;
  /** Blocked streams, in the order in which they will resume. */
  readonly #waiting = new Set<DrainWaiter>();

  constructor(connection: Connection, { maxOutputBytes }: RpcOptions) {
    this.#connection = connection;
    this.#maxOutputBytes = Math.min(rpcLimits.maxStreamOutputBytes, maxOutputBytes / 2);
  }

  /** Returns true if `stream` may send now; otherwise its `onDrain` is called when it may. */
  canSend(stream: DrainWaiter): boolean {
    if (this.#connection.outputBytes <= this.#maxOutputBytes) return true;
    if (this.#waiting.size === 0) this.#connection.whenDrained(this.#maxOutputBytes, this.#onDrain);
    this.#waiting.add(stream);
    return false;
  }

  remove(stream: DrainWaiter): void {
    this.#waiting.delete(stream);
  }

  readonly #onDrain = (): void => {
    const streams = [...this.#waiting];
    this.#waiting.clear();
    // A stream that blocks again is queued behind those that have not sent yet.
    for (const stream of streams) if (this.canSend(stream)) stream.onDrain();
  };
}

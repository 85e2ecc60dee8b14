import type { Connection } from "../connection/connection.js";
import { rpcLimits, type RpcOptions } from "../options.js";

export interface DrainWaiter {
  /** There is room in the output again. */
  onDrain(): void;
}

/**
 * Lets the streams of one connection send in turn, and only while little output waits, so that
 * other messages need not wait long.
 */
export class OutputBackpressure {
  readonly #connection: Connection;
  /** Streams send nothing while more output than this waits. */
  readonly #maxOutputBytes: number;
  /** Streams that wait for room, in the order in which they may send. */
  readonly #waiting = new Set<DrainWaiter>();

  constructor(connection: Connection, { maxOutputBytes }: RpcOptions) {
    this.#connection = connection;
    this.#maxOutputBytes = Math.min(rpcLimits.maxStreamOutputBytes, maxOutputBytes / 2);
  }

  /** Whether `stream` may send now. If not, its `onDrain` is called once it may. */
  has(stream: DrainWaiter): boolean {
    if (this.#connection.outputBytes <= this.#maxOutputBytes) return true;
    if (this.#waiting.size === 0) this.#connection.whenDrained(this.#maxOutputBytes, this.#onDrain);
    this.#waiting.add(stream);
    return false;
  }

  forget(stream: DrainWaiter): void {
    this.#waiting.delete(stream);
  }

  readonly #onDrain = (): void => {
    const streams = [...this.#waiting];
    this.#waiting.clear();
    // A stream that finds no room again comes after those that have not sent anything yet.
    for (const stream of streams) if (this.has(stream)) stream.onDrain();
  };
}

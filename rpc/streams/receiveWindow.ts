import { streamMessageOverhead } from "../frames/framing.js";

/**
 * Receiver-side flow control for a stream. The sender starts with `size` bytes of credit, and each message costs its
 * size plus a fixed overhead. Credit is replenished once the application has consumed half a window, so a steady stream
 * never stalls.
 */
export class ReceiveWindow {
  readonly size: number;
  /** The sender's remaining credit in bytes; the last message may overdraw it. */
  #credit: number;
  /** Bytes consumed by the application since the last grant. */
  #taken = 0;

  constructor(size: number) {
    this.size = size;
    this.#credit = size;
  }

  /** Returns the cost of a received message, or -1 if the sender had no credit left. */
  receive(bytes: number): number {
    if (this.#credit <= 0) return -1;
    const cost = bytes + streamMessageOverhead;
    this.#credit -= cost;
    return cost;
  }

  /** Records consumed messages worth `cost`. Returns the credit to grant now, or 0. */
  take(cost: number): number {
    this.#taken += cost;
    const due = this.#taken;
    if (due * 2 < this.size) return 0;
    this.#credit += due;
    this.#taken = 0;
    return due;
  }
}

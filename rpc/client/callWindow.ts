import type { ClientCall } from "./clientCall.js";

/**
 * A connection's in-flight calls, indexed by ID. An ID encodes a slot and that slot's generation, so a lookup is one
 * array access and a late reply to a completed call matches nothing.
 */
export class CallWindow {
  readonly #calls: (ClientCall | null)[];
  readonly #free: number[];
  readonly #generations: number[];
  #begun = 0;
  #streams = 0;

  constructor(size: number) {
    this.#calls = Array.from({ length: size }, () => null);
    // Reversed, because `add` pops from the end.
    this.#free = Array.from({ length: size }, (_, index) => size - 1 - index);
    // Generations start at 1, because call ID 0 is reserved for connection-level frames.
    this.#generations = Array.from({ length: size }, () => 1);
  }

  get count(): number {
    return this.#calls.length - this.#free.length;
  }

  get streams(): number {
    return this.#streams;
  }

  /** Total number of calls added. */
  get begun(): number {
    return this.#begun;
  }

  get full(): boolean {
    return this.#free.length === 0;
  }

  /** Assigns `call` a slot and an ID. The window must not be `full`. */
  add(call: ClientCall): void {
    const slot = this.#free.pop()!;
    this.#begun++;
    this.#calls[slot] = call;
    if (call.stream !== null) this.#streams++;
    call.id = this.#generations[slot]!++ * this.#calls.length + slot;
  }

  /** Returns the call with this ID, or null if it has completed. */
  find(id: number): ClientCall | null {
    const call = this.#calls[id % this.#calls.length];
    return call?.id === id ? call : null;
  }

  remove(call: ClientCall): void {
    const slot = call.id % this.#calls.length;
    this.#calls[slot] = null;
    if (call.stream !== null) this.#streams--;
    this.#free.push(slot);
  }

  /** Calls `visit` for each in-flight call. `visit` may remove that call. */
  forEach(visit: (call: ClientCall) => void): void {
    for (const call of this.#calls) if (call !== null) visit(call);
  }
}

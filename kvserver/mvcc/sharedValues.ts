import { allocatePages } from "../../lib/systemMemory.js";

interface SharedValue {
  bytes: Uint8Array;
  versions: number;
}

/**
 * Reference-counted storage for large values. After an append, the old and new versions share one buffer, because the
 * old value is a prefix of the new one:
 *
 *     bytes       | value | tail | tail | spare |
 *     version 1   |-------|
 *     version 2   |--------------|
 *     version 3   |---------------------|
 *
 * Each version stores its own length, and the bytes within that length are immutable.
 */
export class SharedValues {
  readonly #values: (SharedValue | null)[] = [];
  readonly #free: number[] = [];
  #total = 0;

  get memoryBytes(): number {
    return this.#total;
  }

  /** Stores the concatenation of `start` and `tail` and returns its ID. `tail` may be empty. */
  add(start: Uint8Array, tail: Uint8Array): number {
    const id = this.#free.pop() ?? this.#values.length;
    const bytes = allocateValue(start.length + tail.length);
    bytes.set(start);
    bytes.set(tail, start.length);
    this.#values[id] = { bytes, versions: 1 };
    this.#total += bytes.length;
    return id;
  }

  /**
   * Adds a version that appends `tail` to the latest one, which is `length` bytes long. When the buffer grows, all
   * versions move to the new buffer, so a value is never retained twice.
   */
  extend(id: number, length: number, tail: Uint8Array): void {
    const value = this.#values[id]!;
    const need = length + tail.length;
    if (need > value.bytes.length) {
      // Grow geometrically so that appends take amortized constant time.
      const grown = allocateValue(need + (need >> 2));
      grown.set(value.bytes.subarray(0, length));
      this.#total += grown.length - value.bytes.length;
      value.bytes = grown;
    }
    value.bytes.set(tail, length);
    value.versions++;
  }

  view(id: number, length: number): Uint8Array {
    return this.#values[id]!.bytes.subarray(0, length);
  }

  /** Drops one version's reference, and frees the value when none remain. */
  release(id: number): void {
    const value = this.#values[id]!;
    value.versions--;
    if (value.versions > 0) return;
    this.#total -= value.bytes.length;
    this.#values[id] = null;
    this.#free.push(id);
  }
}

function allocateValue(length: number): Uint8Array {
  return new Uint8Array(allocatePages(length), 0, length);
}

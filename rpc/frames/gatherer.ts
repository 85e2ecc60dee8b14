import { emptyBuffer } from "../../lib/bytes.js";

/** Initial buffer size for a fragmented message. */
const minGatherBytes = 256;
/** The buffer grows to at most this multiple of the bytes received. */
const maxGatherAhead = 4;

/**
 * Reassembles a message from chunks. Allocation follows the bytes received rather than the declared size, and each byte
 * is copied about twice at most. Chunks that are contiguous in memory are not copied.
 */
export class Gatherer {
  #bytes: Buffer = emptyBuffer;
  #length = 0;

  get length(): number {
    return this.#length;
  }

  /** Returns a view of the accumulated bytes, valid until the next call. */
  view(): Buffer {
    return this.#bytes.subarray(0, this.#length);
  }

  /** Adds `chunk[start..end)`. `expected` is the size of the whole message, or 0 if unknown. */
  append(chunk: Uint8Array, start: number, end: number, expected: number): void {
    const length = this.#length + end - start;
    if (this.#isInPlace(chunk, start, end)) {
      this.#bytes = Buffer.from(chunk.buffer, chunk.byteOffset + start - this.#length, length);
    } else {
      if (length > this.#bytes.length) this.#grow(length, expected);
      this.#bytes.set(chunk.subarray(start, end), this.#length);
    }
    this.#length = length;
  }

  /** Returns true if the chunk is contiguous with the earlier ones, or is the first and may be extended in place. */
  #isInPlace({ buffer, byteOffset }: Uint8Array, start: number, end: number): boolean {
    if (this.#length === 0) return byteOffset + end < buffer.byteLength;
    const { buffer: earlier, byteOffset: offset } = this.#bytes;
    return buffer === earlier && byteOffset + start === offset + this.#length;
  }

  /** Returns the accumulated bytes and resets for the next message. */
  take(): Buffer {
    const taken = this.view();
    this.#bytes = emptyBuffer;
    this.#length = 0;
    return taken;
  }

  #grow(length: number, expected: number): void {
    const preferred = Math.max(minGatherBytes, length * (expected > 0 ? maxGatherAhead : 2));
    const capacity = expected > 0 ? Math.max(length, Math.min(expected, preferred)) : preferred;
    const grown = Buffer.allocUnsafeSlow(capacity);
    this.#bytes.copy(grown, 0, 0, this.#length);
    this.#bytes = grown;
  }
}

/** Copies part of a received chunk into a buffer of its own, which pins neither the chunk nor Node's buffer pool. */
export function copyOut(chunk: Buffer, start: number, end: number): Buffer {
  const copy = Buffer.allocUnsafeSlow(end - start);
  chunk.copy(copy, 0, start, end);
  return copy;
}

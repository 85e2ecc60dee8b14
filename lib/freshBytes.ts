const blockBytes = 65_536;
const maxPooledBytes = 4096;

/**
 * Slices small byte arrays from shared blocks, because a separate allocation is ten times slower. One live array keeps
 * its whole block in memory, so the arrays of a pool must have similar lifetimes.
 */
export class BytePool {
  #block = new ArrayBuffer(0);
  #used = 0;

  /** Allocates an uninitialized array. */
  allocate(length: number): Uint8Array {
    if (length > maxPooledBytes) return allocateBytes(length);
    if (this.#used + length > this.#block.byteLength) {
      this.#block = allocateBytes(blockBytes).buffer;
      this.#used = 0;
    }
    const bytes = new Uint8Array(this.#block, this.#used, length);
    this.#used += length;
    return bytes;
  }

  copy(bytes: Uint8Array): Uint8Array {
    const copy = this.allocate(bytes.length);
    copy.set(bytes);
    return copy;
  }
}

const shortLived = new BytePool();

/** Allocates an uninitialized array that lives no longer than a request. */
export function freshBytes(length: number): Uint8Array {
  return shortLived.allocate(length);
}

/** Returns a copy that lives no longer than a request. For one that is kept, use `new Uint8Array(bytes)`. */
export function copyBytes(bytes: Uint8Array): Uint8Array {
  return shortLived.copy(bytes);
}

/** Allocates an uninitialized array with its own buffer, bypassing Node's buffer pool. */
export function allocateBytes(length: number): Uint8Array<ArrayBuffer> {
  return new Uint8Array(Buffer.allocUnsafeSlow(length).buffer);
}

/**
 * Allocates byte arrays that may be retained. Small arrays are sliced from a shared pool, because a separate allocation
 * is ten times slower. Large arrays are allocated separately so that they do not pin a whole pool block.
 */
const blockBytes = 65_536;
const maxPooledBytes = 4096;

let block = new ArrayBuffer(0);
let used = 0;

/** Allocates an uninitialized array. */
export function freshBytes(length: number): Uint8Array {
  if (length > maxPooledBytes) return allocateBytes(length);
  if (used + length > block.byteLength) {
    block = allocateBytes(blockBytes).buffer;
    used = 0;
  }
  const bytes = new Uint8Array(block, used, length);
  used += length;
  return bytes;
}

export function copyBytes(bytes: Uint8Array): Uint8Array {
  const copy = freshBytes(bytes.length);
  copy.set(bytes);
  return copy;
}

/** Allocates an uninitialized array with its own buffer, bypassing Node's buffer pool. */
export function allocateBytes(length: number): Uint8Array<ArrayBuffer> {
  return new Uint8Array(Buffer.allocUnsafeSlow(length).buffer);
}

/**
 * Byte arrays for content that outlives a call. Small arrays share a block of memory, because an
 * array with its own memory takes ten times as long to make. Large ones get their own memory, so that
 * they don't keep a whole block alive.
 */
const blockBytes = 65_536;
const maxCutBytes = 4096;

let block = new ArrayBuffer(0);
let used = 0;

/** An unused array with arbitrary content. */
export function freshBytes(length: number): Uint8Array {
  if (length > maxCutBytes) return allocateBytes(length);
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

/** An array with its own memory, not from Node's pool, and with arbitrary content. */
export function allocateBytes(length: number): Uint8Array<ArrayBuffer> {
  return new Uint8Array(Buffer.allocUnsafeSlow(length).buffer);
}

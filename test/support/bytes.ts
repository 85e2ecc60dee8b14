/** Encodes `text` as UTF-8. The result is a plain Uint8Array, which `toEqual` distinguishes from a Buffer. */
export function bytes(text: string): Uint8Array {
  return new TextEncoder().encode(text);
}

/** Encodes each character as one byte, for binary data such as "\xff". */
export function latin1Bytes(text: string): Buffer {
  return Buffer.from(text, "latin1");
}

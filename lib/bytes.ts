export const KiB = 1024;
export const MiB = 1024 * KiB;

/** Shared, so that fields without content need no new array. */
export const noBytes: Uint8Array = new Uint8Array(0);

/** As `noBytes`, where a Buffer is needed. */
export const emptyBuffer: Buffer = Buffer.alloc(0);

export function equalBytes(a: Uint8Array, b: Uint8Array): boolean {
  if (a.length !== b.length) return false;
  for (let i = 0; i < a.length; i++) if (a[i] !== b[i]) return false;
  return true;
}

/** Up to this length a loop is faster than a call of native code. */
const maxComparedHere = 64;

/** As `Buffer.compare`: below 0 when `a` comes first. Faster for short keys. */
export function compareBytes(a: Uint8Array, b: Uint8Array): number {
  const common = Math.min(a.length, b.length);
  if (common > maxComparedHere) return Buffer.compare(a, b);
  for (let i = 0; i < common; i++) if (a[i] !== b[i]) return a[i]! - b[i]!;
  return a.length - b.length;
}

/** Each byte as one character, for keys of a Map. The texts sort like the bytes. */
export function latin1Of(bytes: Uint8Array): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString("latin1");
}

export function hexOf(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString("hex");
}

/* Little-endian integers, for the files of the data directory. */

const TWO_32 = 0x1_0000_0000;

export function putU32(bytes: Uint8Array, at: number, value: number): void {
  bytes[at] = value;
  bytes[at + 1] = value >>> 8;
  bytes[at + 2] = value >>> 16;
  bytes[at + 3] = value >>> 24;
}

export function getU32(bytes: Uint8Array, at: number): number {
  return (
    (bytes[at]! | (bytes[at + 1]! << 8) | (bytes[at + 2]! << 16) | (bytes[at + 3]! << 24)) >>> 0
  );
}

/** `value` is a safe integer and not negative. */
export function putU64(bytes: Uint8Array, at: number, value: number): void {
  putU32(bytes, at, value % TWO_32);
  putU32(bytes, at + 4, Math.floor(value / TWO_32));
}

/** Above 2^53 the result is not exact: the reader of a file must check for safe integers. */
export function getU64(bytes: Uint8Array, at: number): number {
  return joinHalves(getU32(bytes, at + 4), getU32(bytes, at));
}

/**
 * The number whose upper and lower 32 bits these are. Small numbers are returned without a calculation. Its result
 * would be a floating-point number for V8, whose code is slow when the same property holds small integers in some
 * objects and floating-point numbers in others.
 */
export function joinHalves(high: number, low: number): number {
  return high === 0 ? low : high * TWO_32 + low;
}

/** True for a safe integer that is not negative, such as a term or a log index. */
export function isCount(value: unknown): boolean {
  return Number.isSafeInteger(value) && (value as number) >= 0;
}

const zeros = new Uint8Array(64 * 1024);

/** The position after the last byte that is not zero, but at least `from`. */
export function endOfContent(bytes: Uint8Array, from: number): number {
  let end = bytes.length;
  while (end > from) {
    const start = Math.max(from, end - zeros.length);
    if (Buffer.compare(bytes.subarray(start, end), zeros.subarray(0, end - start)) !== 0) break;
    end = start;
  }
  while (end > from && bytes[end - 1] === 0) end--;
  return end;
}

/** Copies `old` to the beginning of `larger`, which it returns. */
export function enlarged<T extends Uint8Array | Int32Array | Float64Array>(old: T, larger: T): T {
  larger.set(old);
  return larger;
}

/** As people read it: "1.5 MiB". */
export function formatBytes(bytes: number): string {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"] as const;
  let value = bytes;
  let unit = 0;
  for (; value >= 1024 && unit < units.length - 1; unit++) value /= 1024;
  return `${unit === 0 ? Math.round(value) : value.toFixed(1)} ${units[unit]}`;
}

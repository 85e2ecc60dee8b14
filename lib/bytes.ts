export const KiB = 1024;
export const MiB = 1024 * KiB;
export const TiB = 1024 * 1024 * MiB;

/** Shared empty array, to avoid allocating for empty fields. */
export const noBytes: Uint8Array = new Uint8Array(0);

/** Like `noBytes`, for APIs that require a Buffer. */
export const emptyBuffer: Buffer = Buffer.alloc(0);

export function equalBytes(a: Uint8Array, b: Uint8Array): boolean {
  if (a.length !== b.length) return false;
  for (let i = 0; i < a.length; i++) if (a[i] !== b[i]) return false;
  return true;
}

/** Up to this length, a JavaScript loop is faster than a native call. */
const maxInlineCompareBytes = 64;

/** Like `Buffer.compare`, but faster for short keys. Negative if `a` sorts first. */
export function compareBytes(a: Uint8Array, b: Uint8Array): number {
  const common = Math.min(a.length, b.length);
  if (common > maxInlineCompareBytes) return Buffer.compare(a, b);
  for (let i = 0; i < common; i++) if (a[i] !== b[i]) return a[i]! - b[i]!;
  return a.length - b.length;
}

/** Maps each byte to one character, for use as a Map key. Preserves the sort order. */
export function toLatin1(bytes: Uint8Array): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString("latin1");
}

export function toHex(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString("hex");
}

/* Little-endian integers, used by the on-disk formats. */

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

/** `value` must be a non-negative safe integer. */
export function putU64(bytes: Uint8Array, at: number, value: number): void {
  putU32(bytes, at, value % TWO_32);
  putU32(bytes, at + 4, Math.floor(value / TWO_32));
}

/** Loses precision above 2^53: callers must check that the result is a safe integer. */
export function getU64(bytes: Uint8Array, at: number): number {
  return joinHalves(getU32(bytes, at + 4), getU32(bytes, at));
}

/**
 * Combines two 32-bit halves. Skips the arithmetic for small values, because V8 would produce a double, and property
 * access is slow when a property holds Smis in some objects and doubles in others.
 */
export function joinHalves(high: number, low: number): number {
  return high === 0 ? low : high * TWO_32 + low;
}

/** Returns true for a non-negative safe integer, such as a term or a log index. */
export function isCount(value: unknown): boolean {
  return Number.isSafeInteger(value) && (value as number) >= 0;
}

const zeros = new Uint8Array(64 * 1024);

/** Returns the offset after the last non-zero byte, but at least `from`. */
export function findContentEnd(bytes: Uint8Array, from: number): number {
  let end = bytes.length;
  while (end > from) {
    const start = Math.max(from, end - zeros.length);
    if (Buffer.compare(bytes.subarray(start, end), zeros.subarray(0, end - start)) !== 0) break;
    end = start;
  }
  while (end > from && bytes[end - 1] === 0) end--;
  return end;
}

/** Copies `old` to the start of `larger` and returns `larger`. */
export function copyIntoLarger<T extends Uint8Array | Int32Array | Float64Array>(
  old: T,
  larger: T,
): T {
  larger.set(old);
  return larger;
}

/** Formats a size in human-readable form: "1.5 MiB". */
export function formatBytes(bytes: number): string {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"] as const;
  let value = bytes;
  let unit = 0;
  for (; value >= 1024 && unit < units.length - 1; unit++) value /= 1024;
  return `${unit === 0 ? Math.round(value) : value.toFixed(1)} ${units[unit]}`;
}

export const formatKey = (n: number): string => `key-${String(n).padStart(9, "0")}`;

/** Returns a stride that visits every key (modulo `keys`) without touching adjacent keys consecutively. */
export function findStride(keys: number): number {
  const gcd = (a: number, b: number): number => (b === 0 ? a : gcd(b, a % b));
  let stride = Math.max(1, Math.floor(keys * 0.618));
  while (gcd(stride, keys) !== 1) stride++;
  return stride;
}

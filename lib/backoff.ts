/**
 * How long to wait before the next attempt: a random time between `minMs` and a bound that doubles
 * with each failure up to `maxMs`, so that clients that failed together don't come back together.
 * @param failures How many attempts failed before the last one.
 * @param random In [0, 1).
 */
export function backoffMs(failures: number, minMs: number, maxMs: number, random: number): number {
  const bound = Math.min(maxMs, minMs * 2 ** Math.min(failures + 1, 30));
  return minMs + random * Math.max(0, bound - minMs);
}

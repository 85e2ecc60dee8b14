/**
 * Exponential backoff with jitter: returns a random delay between `minMs` and a bound that doubles with each failure up
 * to `maxMs`. The jitter avoids synchronized retries.
 * @param failures Number of failed attempts before the last one.
 * @param random In [0, 1).
 */
export function backoffMs(failures: number, minMs: number, maxMs: number, random: number): number {
  const bound = Math.min(maxMs, minMs * 2 ** Math.min(failures + 1, 30));
  return minMs + random * Math.max(0, bound - minMs);
}

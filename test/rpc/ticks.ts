/** Helpers for testing that a server yields to the event loop. */

import { onTestFinished } from "vitest";

/** Tracks the growth of `count()` per event-loop iteration, and returns a getter for the maximum. */
export function trackMaxPerTick(count: () => number): () => number {
  let nextTick: NodeJS.Immediate;
  let before = 0;
  let largest = 0;
  const sample = (): void => {
    const now = count();
    largest = Math.max(largest, now - before);
    before = now;
    nextTick = setImmediate(sample);
  };
  sample();
  onTestFinished(() => clearImmediate(nextTick));
  return () => Math.max(largest, count() - before);
}

/** Busy-waits for 0.2 ms. On a busy machine it takes longer, which only lowers the requests per tick. */
export function busyWait(): void {
  for (const endMs = performance.now() + 0.2; performance.now() < endMs;);
}

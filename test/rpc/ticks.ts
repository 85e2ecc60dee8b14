/** For tests that a server shares its event loop. */
import { onTestFinished } from "vitest";

/** Watches by how much `count()` grows in each turn of the event loop; returns the most so far. */
export function largestTurn(count: () => number): () => number {
  let nextTick: NodeJS.Immediate;
  let before = 0;
  let largest = 0;
  const look = (): void => {
    const now = count();
    largest = Math.max(largest, now - before);
    before = now;
    nextTick = setImmediate(look);
  };
  look();
  onTestFinished(() => clearImmediate(nextTick));
  return () => Math.max(largest, count() - before);
}

/** Takes 0.2 ms, or longer on a busy machine. Then a turn has time for even fewer requests. */
export function work(): void {
  for (const endMs = performance.now() + 0.2; performance.now() < endMs;);
}

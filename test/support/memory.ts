import { setTimeout as sleep } from "node:timers/promises";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";

setFlagsFromString("--expose-gc");
export const collectGarbage = runInNewContext("gc") as () => void;

/** About 5 s in total. A much longer wait would let an idle timeout release a leaked object. */
const maxCollections = 100;

/**
 * Collects garbage until at most `maxSurvivors` of the targets are alive, and throws if that does not happen.
 *
 * One collection is not enough. While V8 optimizes a function on a background thread, the job keeps the closure and
 * everything that it has captured alive.
 */
export async function expectCollected(
  targets: readonly WeakRef<object>[],
  maxSurvivors = 0,
): Promise<void> {
  let survivors = targets.length;
  for (let round = 0; round < maxCollections; round++) {
    // Even the first round must yield: a `WeakRef` keeps its target alive until the end of the task that used it.
    await sleep(round);
    collectGarbage();
    survivors = targets.filter((target) => target.deref() !== undefined).length;
    if (survivors <= maxSurvivors) return;
  }
  throw new Error(
    `${survivors} of ${targets.length} objects survived ${maxCollections} collections`,
  );
}

/** Returns the size of all live buffers. Forces a GC, which a busy machine might otherwise delay. */
export function bufferBytesInUse(): number {
  // The second collection waits for the first one's sweeping to finish.
  collectGarbage();
  collectGarbage();
  return process.memoryUsage().arrayBuffers;
}

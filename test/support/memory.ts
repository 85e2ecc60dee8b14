import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";

setFlagsFromString("--expose-gc");
export const collectGarbage = runInNewContext("gc") as () => void;

/** Returns the size of all live buffers. Forces a GC, which a busy machine might otherwise delay. */
export function bufferBytesInUse(): number {
  // The second collection waits for the first one's sweeping to finish.
  collectGarbage();
  collectGarbage();
  return process.memoryUsage().arrayBuffers;
}

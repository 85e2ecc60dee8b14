/** With `STALLS=SEED`, the tests' thread freezes at random moments, as it does on a busy machine. */

import timers from "node:timers";
import { crc32 } from "node:zlib";
import { beforeAll } from "vitest";
import { Prng } from "./prng.js";

/** Longer than the election timeout of `quickElections`. */
const stallMs = 700;
const maxGapMs = 200;
const neverSignaled = new Int32Array(new SharedArrayBuffer(4));

// A test may replace the timers.
const { setTimeout, clearTimeout } = timers;

/** Stalls during the current file. The gaps depend only on the seed and the file, so that it can be run again by itself. */
export function injectStalls(seed: number): void {
  // Vitest requires the first parameter to be a pattern.
  // oxlint-disable-next-line no-empty-pattern
  beforeAll(({}, file) => {
    const prng = new Prng(seed + crc32(file.name));
    const schedule = (): NodeJS.Timeout => setTimeout(stall, prng.int(1, maxGapMs)).unref();
    const stall = (): void => {
      Atomics.wait(neverSignaled, 0, 0, stallMs);
      timer = schedule();
    };
    let timer = schedule();
    return () => clearTimeout(timer);
  });
}

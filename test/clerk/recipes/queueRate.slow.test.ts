/** The throughput of a limited queue, in virtual time. */

import { expect, test } from "vitest";
import { Queue, type RateLimit } from "../../../clerk/recipes/index.js";
import { runScenario } from "../../sim/recipes/scenario.js";

interface Load extends RateLimit {
  readonly workers: number;
  readonly concurrency: number;
  readonly roundTripMs: number;
}

const minWindows = 8;
const minDurationMs = 3_000;

/** Returns the times at which the jobs of a backlog have started. */
async function drainBacklog({ max, windowMs, workers, concurrency, roundTripMs }: Load) {
  const startsMs: number[] = [];
  const windows = Math.max(minWindows, minDurationMs / windowMs);
  const jobs = (windows + 1) * max;
  await runScenario({ apps: workers, roundTripMs }, async ({ clock }, apps) => {
    const producer = apps[0]!;
    const queue = new Queue(producer.clerk, "q");
    await Promise.all(Array.from({ length: jobs }, () => queue.enqueue("")));
    const handle = () => void startsMs.push(clock.now);
    const options = { limit: { max, windowMs }, concurrency };
    for (const app of apps) app.run(() => new Queue(app.clerk, "q").work(handle, options));
    while (startsMs.length < jobs) await producer.sleep(windowMs);
  });
  return startsMs;
}

test.each([
  { max: 1, windowMs: 100, workers: 1, concurrency: 1, roundTripMs: 40 },
  { max: 20, windowMs: 1_000, workers: 1, concurrency: 1, roundTripMs: 40 },
  { max: 10, windowMs: 1_000, workers: 3, concurrency: 8, roundTripMs: 2 },
  { max: 20, windowMs: 100, workers: 1, concurrency: 32, roundTripMs: 40 },
  { max: 40, windowMs: 500, workers: 8, concurrency: 1, roundTripMs: 40 },
  { max: 50, windowMs: 500, workers: 1, concurrency: 8, roundTripMs: 40 },
])(
  "a backlog nearly reaches $max in $windowMs ms with $workers × $concurrency slots at a round trip of $roundTripMs ms",
  async (load) => {
    const { max, windowMs, roundTripMs } = load;
    const startsMs = await drainBacklog(load);
    const spansMs = startsMs.slice(max).map((ms, at) => ms - startsMs[at]!);
    const meanMs = spansMs.reduce((sum, ms) => sum + ms) / spansMs.length;
    expect(windowMs / meanMs).toBeGreaterThanOrEqual(roundTripMs > 2 ? 0.8 : 0.9);
    // The time from a claim to its start varies with the network and the disk.
    expect(Math.min(...spansMs)).toBeGreaterThan(windowMs - roundTripMs - 2);
  },
);

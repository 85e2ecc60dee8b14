import { describe, expect, test } from "vitest";
import { ServerSimulation } from "./serverSimulation.js";
import { faultKinds } from "./serverTuning.js";
import { sampleOf } from "../../support/thorough.js";

/*
 * Clients compete for a lock while the cluster has all kinds of faults. `LockReferee` and the checkers of the
 * history fail a run in which two clients hold it at the same time.
 */

const seeds = [1, 2, 3, 4].slice(0, sampleOf(4));
const timeoutMs = 120_000;

describe("a lock has one holder at a time, whatever happens to the servers", () => {
  test.each(seeds)(
    "seed %i",
    async (seed) => {
      const cluster = new ServerSimulation(seed, {
        tuning: {
          nodes: 3,
          oldPrograms: 0,
          runMs: 40_000,
          raft: {},
          kv: {},
          links: null,
          steady: null,
          // Within the limit up to which the Clerk trusts the clocks of the servers.
          maxClockDrift: 0.01,
          faults: { maxIntervalMs: 2_000, maxDurationMs: 500, minStableMs: 500, kinds: faultKinds },
          client: {
            clients: 5,
            maxThinkMs: 500,
            keys: 3,
            readChance: 0.5,
            appendChance: 0.5,
            maxValueBytes: 8,
            largeChance: 0,
            storeChance: 0.1,
            locks: true,
            timeoutMs: 3_000,
          },
        },
      });
      expect((await cluster.run()).locked).toBeGreaterThan(5);
    },
    timeoutMs,
  );
});

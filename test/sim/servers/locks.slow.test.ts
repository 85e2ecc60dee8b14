import { describe, expect, test } from "vitest";
import { getSampleSize } from "../../support/thorough.js";
import { reliableNetwork } from "../network.js";
import { SimCluster } from "../simCluster.js";
import { Servers } from "./servers.js";
import { faultKinds, plainClients } from "./serverTuning.js";

/* Clients compete for a lock under all fault kinds. `LockReferee` and the history checkers verify mutual exclusion. */

const seeds = [1, 2, 3, 4].slice(0, getSampleSize(4));

describe("a lock has at most one holder under any server fault", () => {
  test.each(seeds)("seed %i", async (seed) => {
    const cluster = new SimCluster(Servers, seed, {
      nodes: 3,
      oldVersionNodes: 0,
      runMs: 40_000,
      raft: {},
      kv: {},
      // Some seeds would draw a network so slow that hardly any request succeeds.
      network: { ...reliableNetwork, maxDelayMs: 20, lossChance: 0.01, duplicateChance: 0.01 },
      links: null,
      steady: null,
      // Within the clock drift that the Clerk tolerates.
      maxClockDrift: 0.01,
      faults: { maxIntervalMs: 2_000, maxDurationMs: 500, minStableMs: 500, kinds: faultKinds },
      client: { ...plainClients, clients: 5, maxThinkMs: 500, storeChance: 0.1, locks: true },
    });
    const { locked, permits } = await cluster.run();
    expect(locked).toBeGreaterThan(5);
    expect(permits).toBeGreaterThan(5);
  });
});

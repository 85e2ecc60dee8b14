import { describe, expect, test } from "vitest";
import { sampleCases } from "../../support/thorough.js";
import { sameMembers } from "../memberChanges.js";
import { SimCluster } from "../simCluster.js";
import { Servers } from "./servers.js";
import { faultKinds } from "./serverTuning.js";

/* Tests each fault kind in isolation: it must occur several times, and the cluster must recover. */

describe("a cluster of full servers survives", () => {
  test.each(sampleCases(faultKinds))("%s", async (kind) => {
    let count = 0;
    for (let seed = 1; count <= 3; seed++) {
      expect(seed).toBeLessThan(5);
      const cluster = new SimCluster(Servers, seed, {
        nodes: 3,
        runMs: 5_000,
        // Shorter than the defaults, because lost messages are detected only by timeout here.
        raft: { snapshotChunkTimeoutMs: 300, snapshotInstallTimeoutMs: 1_000 },
        maxClockDrift: 0.1,
        members: sameMembers,
        faults: { maxIntervalMs: 800, maxDurationMs: 400, minStableMs: 200, kinds: [kind] },
      });
      const { faults, committed } = await cluster.run();
      expect(committed).toBeGreaterThan(10);
      count += faults[kind]!;
    }
  });
});

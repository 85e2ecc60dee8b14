/** Servers with their default election timeout, in simulated time. */

import { describe, expect, test } from "vitest";
import { toLimits } from "../../../../clerk/adapters/timeout.js";
import { nodeRaftDefaults } from "../../../../cluster/settings.js";
import { createLinks, runScenario, waitForLeader } from "./helpers.js";

describe.each([1, 2, 3, 4])("seed %s", (seed) => {
  // Servers and embedded nodes differ in their heartbeats.
  const raft = { ...nodeRaftDefaults, heartbeatMs: seed % 2 === 0 ? 25 : 100 };
  const options = { clients: 1, links: createLinks(1_000, 0.2), raft };

  test("a leader keeps its term through stalls of 600 ms", async () => {
    await runScenario(seed, options, async (cluster, [client]) => {
      await client!.put("x", "");
      const leader = await waitForLeader(cluster);
      const { term } = leader.core!;
      for (let stalls = 0; stalls < 5; stalls++) {
        leader.pause();
        await cluster.sleep(600);
        leader.resume();
        await client!.put("x", `${stalls}`);
      }
      expect([leader.core!.role, leader.core!.term]).toEqual(["leader", term]);
    });
  });

  test("the adapters' timeout covers the replacement of a silent leader", async () => {
    await runScenario(seed, options, async (cluster, [client]) => {
      await client!.put("x", "");
      const leader = await waitForLeader(cluster);
      const start = cluster.clock.now;
      leader.pause();
      await client!.put("x", "1");
      expect(cluster.clock.now - start).toBeLessThan(toLimits().timeoutMs);
    });
  });
});

import { expect, test } from "vitest";
import type { ServerCluster } from "../../servers/servers.js";
import type { SimServer } from "../../servers/simServer.js";
import { runScenario, waitForApplied, waitForLeader } from "./helpers.js";

/*
 * Injects bit flips into server memory to test divergence detection. False positives are covered by the other
 * simulations, which fail if any server reports divergence.
 */

/** Time within which all servers complete a consistency check. */
const checkedMs = 10_000;

async function play(
  story: (cluster: ServerCluster, leader: SimServer) => Promise<void>,
): Promise<void> {
  await runScenario(1, { clients: 1 }, async (cluster, [client]) => {
    // Use a large value so that the state is hashed in more than one step; see `hashPart`.
    await client!.put("a", "large".repeat(60_000));
    for (const key of ["b", "c"]) await client!.put(key, "value");
    await cluster.sleep(checkedMs);
    await story(cluster, await waitForLeader(cluster));
  });
}

test.each(["the leader", "a follower"])(
  "%s with corrupt memory stops and rebuilds from its peers",
  (who) =>
    play(async (cluster, leader) => {
      const [client] = cluster.kind.clients;
      const corrupted =
        who === "the leader" ? leader : cluster.nodes.find((server) => server !== leader)!;
      corrupted.flipBit("b", 3);
      // Consistency checks run only after a write.
      await client!.put("c", "new");
      await cluster.sleep(checkedMs);
      expect(corrupted.isCorrupt).toBe(false);
      expect(cluster.nodes.map(({ starts }) => starts)).toEqual(
        cluster.nodes.map((server) => (server === corrupted ? 2 : 1)),
      );
      await waitForApplied(cluster);
      for (const server of cluster.nodes) server.compareState();
      expect(cluster.nodes.flatMap(({ differing }) => differing)).toEqual([]);
      expect(await client!.get("b")).toBe("value");
    }),
);

test("without an agreeing majority, no server rebuilds and all report the divergence", () =>
  play(async (cluster) => {
    const [first, second] = cluster.nodes;
    first!.flipBit("b", 3);
    second!.flipBit("b", 4);
    await cluster.kind.clients[0]!.put("c", "new");
    await cluster.sleep(checkedMs);
    expect(cluster.nodes.map(({ starts }) => starts)).toEqual([1, 1, 1]);
    for (const { differing } of cluster.nodes) expect(differing).toEqual([0, 1, 2]);
  }));

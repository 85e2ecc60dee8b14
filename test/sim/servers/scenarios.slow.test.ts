import { describe, expect, test } from "vitest";
import { rpcDefaults } from "../../../rpc/options.js";
import { createLinks, runScenario, waitForLeader } from "../labs/kv/helpers.js";
import type { ServerCluster } from "./servers.js";
import { isTooLarge, type SimClient } from "./simClient.js";
import type { SimServer } from "./simServer.js";

/*
 * Regression tests for bugs that stalled a cluster or lost a write. They run full servers with the real RPC layer over
 * bandwidth-limited links.
 */

const seeds = [1];
/** Time limit per scenario, in simulated ms. */
const maxMs = 60_000;

async function settledLeader(cluster: ServerCluster): Promise<SimServer> {
  await cluster.sleep(2_000);
  return waitForLeader(cluster);
}

/** Puts the largest value that the servers accept. */
async function putLargest(client: SimClient): Promise<void> {
  for (let bytes = rpcDefaults.maxRequestBytes; ; bytes -= 5) {
    try {
      return await client.put("large", "0123;".repeat(bytes / 5));
    } catch (error) {
      if (!isTooLarge(error)) throw error;
    }
  }
}

describe.each(seeds)("seed %s", (seed) => {
  test("a maximum-size value does not stall a cluster with one node down", async () => {
    await runScenario(
      seed,
      { clients: 1, links: createLinks(1_000, 0.2), maxMs },
      async (cluster, [client]) => {
        const leader = await settledLeader(cluster);
        const { term } = leader.core!;
        cluster.nodes.find((server) => server !== leader)!.holdDown();
        await putLargest(client!);
        await client!.put("a", "A");
        await cluster.sleep(2_000);
        expect([leader.core?.role, leader.core?.term]).toEqual(["leader", term]);
      },
    );
  });

  test("a value whose transfer takes longer than an election timeout doesn't change the leader", async () => {
    await runScenario(
      seed,
      { clients: 2, links: createLinks(20, 5), maxMs },
      async (cluster, [client, other]) => {
        const leader = await settledLeader(cluster);
        const { term } = leader.core!;
        await Promise.all([
          client!.put("large", "0123;".repeat(300_000)),
          cluster.sleep(100).then(() => other!.put("a", "A")),
        ]);
        expect([leader.core?.role, leader.core?.term]).toEqual(["leader", term]);
      },
    );
  });

  test("a large value whose upload is moved to a new leader is replicated only once", async () => {
    await runScenario(
      seed,
      { clients: 1, links: createLinks(10, 0.2), maxMs },
      async (cluster, [client]) => {
        const leader = await settledLeader(cluster);
        const successor = cluster.nodes.find((server) => server !== leader)!;
        await client!.put("a", "A");
        const value = "0123;".repeat(400_000);
        const put = client!.put("large", value);
        await cluster.sleep(200);
        leader.transfer(successor.id);
        await put;
        // A second copy would need several seconds to get into the log.
        await cluster.sleep(10_000);
        expect(cluster.leader).toBe(successor);
        expect(Math.round(successor.logBytes / value.length)).toBe(1);
      },
    );
  });

  test("a follower that needs a snapshot catches up over a slow link under load", async () => {
    await runScenario(
      seed,
      {
        clients: 4,
        snapshotLogBytes: 20_000,
        // The chunk size is scaled down so that the snapshot has as many chunks as a 40 MB state has by default.
        raft: { snapshotChunkBytes: 1_000 },
        links: createLinks(100, 25),
        maxMs,
      },
      async (cluster) => {
        const leader = await settledLeader(cluster);
        const away = cluster.nodes.find((server) => server !== leader)!;
        away.holdDown();
        const { clock } = cluster;
        const loadEnd = clock.now + 16_000;
        const write = async (client: SimClient, at: number): Promise<void> => {
          for (let round = 0; clock.now < loadEnd; round++)
            await client.put(`${at}.${round % 5}`, `${round};`.padEnd(3_000));
        };
        const load = Promise.all(cluster.kind.clients.map(write));
        await cluster.sleep(5_000);
        away.letUp();
        await cluster.sleep(10_000);
        const committed = cluster.invariants.commitIndex;
        await load;
        expect(away.lastApplied).toBeGreaterThanOrEqual(committed);
      },
    );
  });

  test("a node that lost its disk doesn't help to overwrite an acknowledged write", async () => {
    await runScenario(
      seed,
      { clients: 1, links: createLinks(1_000, 0.2), maxMs },
      async (cluster, [client]) => {
        const leader = await settledLeader(cluster);
        const [apart, loser] = cluster.nodes.filter((server) => server !== leader);
        cluster.partition([apart!]);
        await client!.put("a", "A");
        loser!.wipe();
        cluster.partition([leader]);
        await cluster.sleep(10_000);
        cluster.network.heal();
        await client!.put("b", "B");
        expect(await client!.get("a")).toBe("A");
      },
    );
  });
});

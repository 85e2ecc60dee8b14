import { describe, expect, test } from "vitest";
import { clerkDefaults } from "../../../../clerk/options.js";
import { maxSyncMs } from "../../../../raft/core/coreOptions.js";
import { raftDefaults } from "../../../../raft/options.js";
import { getSampleSize } from "../../../support/thorough.js";
import type { ServerCluster } from "../../servers/servers.js";
import { healthyDisk, type DiskTuning } from "../../servers/serverTuning.js";
import type { SimServer } from "../../servers/simServer.js";
import { createLinks, runScenario, waitForApplied, waitForLeader } from "./helpers.js";

/* Tests full servers and Clerks with the real RPC layer and default timeouts, on slow disks or slow links. */

const seeds = Array.from({ length: getSampleSize(5) }, (_, at) => at + 1);

/** Three clients, the real RPC layer, and the default timeouts. */
const defaults = { clients: 3, links: createLinks(1_000, 0.2), raft: raftDefaults };

function createSlowDisk(minSyncMs: number, slowestSyncMs = minSyncMs): DiskTuning {
  return { ...healthyDisk, minSyncMs, maxSyncMs: slowestSyncMs, waitChance: 0 };
}

function slowDown(servers: readonly SimServer[], minSyncMs: number, slowestSyncMs?: number): void {
  for (const { diskFaults } of servers)
    diskFaults.tuning = createSlowDisk(minSyncMs, slowestSyncMs);
}

/** Returns how long `action` takes, in simulated ms. */
async function measure(cluster: ServerCluster, action: () => Promise<unknown>): Promise<number> {
  const start = cluster.clock.now;
  await action();
  return cluster.clock.now - start;
}

/** Runs staggered writes from all clients. Each write must wait for an fsync, and the leader must not change. */
async function expectStableWrites(cluster: ServerCluster, minSyncMs: number): Promise<void> {
  const leader = await waitForLeader(cluster);
  const { term } = leader.core!;
  const writers = cluster.kind.clients.map(async (client, at) => {
    for (let round = 0; round < 3; round++) {
      await cluster.sleep(cluster.operatorPrng.between(0, minSyncMs));
      const ms = await measure(cluster, () => client.append(`key${at}`, `${round};`));
      expect(ms).toBeGreaterThanOrEqual(minSyncMs);
    }
  });
  await Promise.all(writers);
  expect([leader.core?.role, leader.core?.term]).toEqual(["leader", term]);
}

/** A candidate that is still persisting a higher term will depose the winner of an earlier election. */
async function waitForLastElection(cluster: ServerCluster): Promise<void> {
  for (;;) {
    const { term } = (await waitForLeader(cluster)).core!;
    if (cluster.nodes.every(({ core }) => (core?.term ?? 0) <= term)) return;
    await cluster.sleep(raftDefaults.heartbeatMs);
  }
}

/** Crashes the leader after a write, and returns the other servers. */
async function crashLeader(cluster: ServerCluster): Promise<SimServer[]> {
  await cluster.kind.clients[0]!.put("first", "");
  await waitForApplied(cluster, 10 * maxSyncMs);
  const leader = await waitForLeader(cluster);
  leader.holdDown();
  return cluster.nodes.filter((server) => server !== leader);
}

describe.each(seeds)("seed %s", (seed) => {
  test.each([
    { servers: 3, down: 0, slow: 2, min: 1_000, max: 1_000 },
    { servers: 3, down: 0, slow: 2, min: maxSyncMs, max: maxSyncMs },
    { servers: 3, down: 0, slow: 1, min: maxSyncMs, max: maxSyncMs },
    { servers: 5, down: 1, slow: 1, min: maxSyncMs, max: maxSyncMs },
    { servers: 5, down: 0, slow: 4, min: maxSyncMs, max: maxSyncMs },
    { servers: 5, down: 0, slow: 4, min: 1_000, max: maxSyncMs },
  ])(
    "failover succeeds with $servers nodes, of which $slow sync in $min to $max ms",
    async ({ servers, down, slow, min, max }) => {
      await runScenario(seed, { ...defaults, nodes: servers }, async (cluster) => {
        const others = await crashLeader(cluster);
        for (const server of others.splice(0, down)) server.holdDown();
        slowDown(others.slice(0, slow), min, max);
        const electionMs = await measure(cluster, () => waitForLastElection(cluster));
        expect(electionMs).toBeGreaterThan(min);
        // An election takes up to three sequential fsyncs: one already in progress, one on the candidate, and one on
        // each voter. Uneven disk latency may force a second election.
        const maxElectionMs = 3 * max + 2 * raftDefaults.maxElectionTimeoutMs;
        expect(electionMs).toBeLessThan((min === max ? 1 : 2) * maxElectionMs);
        await expectStableWrites(cluster, min);
      });
    },
  );

  test("a new cluster starts on slow disks", async () => {
    const disk = createSlowDisk(0.9 * maxSyncMs, maxSyncMs);
    await runScenario(seed, { ...defaults, disk }, (cluster) =>
      expectStableWrites(cluster, disk.minSyncMs),
    );
  });

  test("the leader stays when all disks become slow, and failover is fast once they recover", async () => {
    await runScenario(seed, defaults, async (cluster) => {
      await cluster.kind.clients[0]!.put("first", "");
      slowDown(cluster.nodes, 1_000, maxSyncMs);
      await expectStableWrites(cluster, 1_000);
      (await waitForLeader(cluster)).crash();
      await cluster.kind.clients[0]!.put("slow", "");
      for (const { diskFaults } of cluster.nodes) diskFaults.mend(healthyDisk);
      await cluster.sleep(2 * maxSyncMs);
      await crashLeader(cluster);
      const failoverMs = await measure(cluster, () => cluster.kind.clients[0]!.put("fast", ""));
      expect(failoverMs).toBeLessThan(2 * raftDefaults.maxElectionTimeoutMs);
    });
  });

  test("the first write of a Clerk succeeds within its default timeout on busy, slow disks", async () => {
    await runScenario(seed, defaults, async (cluster, [busy, ...fresh]) => {
      await busy!.put("first", "");
      slowDown(cluster.nodes, maxSyncMs);
      for (const client of fresh) {
        const load = busy!.put("load", "");
        await cluster.sleep(100);
        const ms = await measure(cluster, () => client.put("key", ""));
        expect(ms).toBeGreaterThan(2 * maxSyncMs);
        expect(ms).toBeLessThan(clerkDefaults.timeoutMs);
        await load;
      }
    });
  });

  test("leadership is transferred under load on slow disks", async () => {
    await runScenario(seed, defaults, async (cluster) => {
      await cluster.kind.clients[0]!.put("first", "");
      slowDown(cluster.nodes, maxSyncMs);
      await cluster.kind.clients[0]!.put("slow", "");
      const leader = await waitForLeader(cluster);
      const target = cluster.nodes.find((server) => server !== leader)!;
      const writes = cluster.kind.clients.map((client) => client.put("pending", ""));
      await cluster.sleep(100);
      leader.transfer(target.id);
      await Promise.all(writes);
      await cluster.sleep(3 * maxSyncMs);
      expect((await waitForLeader(cluster)).id).toBe(target.id);
    });
  });

  test("a node that lost its data rejoins by snapshot on slow disks", async () => {
    await runScenario(seed, { ...defaults, snapshotLogBytes: 1_000 }, async (cluster) => {
      for (let i = 0; i < 30; i++) await cluster.kind.clients[0]!.put(`key${i}`, "v".repeat(100));
      await cluster.sleep(1_000);
      const leader = await waitForLeader(cluster);
      expect(leader.core!.log.firstIndex).toBeGreaterThan(1);
      const wiped = cluster.nodes.find((server) => server !== leader)!;
      slowDown(cluster.nodes, maxSyncMs);
      wiped.wipe();
      expect(wiped.isJoining).toBe(true);
      while (wiped.isJoining) await cluster.kind.clients[0]!.put("load", "");
      await expectStableWrites(cluster, maxSyncMs);
    });
  });

  test("a longer election timeout is enough for a round trip of 1.2 s", async () => {
    const raft = { heartbeatMs: 250, minElectionTimeoutMs: 3_000, maxElectionTimeoutMs: 5_000 };
    await runScenario(
      seed,
      { ...defaults, raft: { ...raftDefaults, ...raft }, links: createLinks(1_000, 600) },
      async (cluster) => {
        await crashLeader(cluster);
        await expectStableWrites(cluster, 1_200);
      },
    );
  });
});

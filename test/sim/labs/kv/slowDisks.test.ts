import { describe, expect, test } from "vitest";
import { clerkDefaults } from "../../../../clerk/options.js";
import { maxSyncMs } from "../../../../raft/core/coreOptions.js";
import { raftDefaults } from "../../../../raft/options.js";
import { sampleOf } from "../../../support/thorough.js";
import { calmDisk } from "../../servers/serverTuning.js";
import type { SimServer } from "../../servers/simServer.js";
import { KvLab, type KvLabOptions } from "./kvLab.js";

/* Whole servers and Clerks with the real RPC layer and default timeouts, on slow disks or slow links. */

const seeds = Array.from({ length: sampleOf(5) }, (_, at) => at + 1);
const timeoutMs = 120_000;

function createLab(seed: number, options: Partial<KvLabOptions> = {}, latencyMs = 0.2): KvLab {
  const links = { minMbits: 1_000, maxMbits: 1_000, latencyMs, maxSocketBytes: 4 * 1024 * 1024 };
  const raft = { ...raftDefaults, ...options.raft };
  return new KvLab(seed, { servers: 3, clients: 3, links, ...options, raft });
}

function slowDown(
  servers: readonly SimServer[],
  minSyncMs: number,
  slowestSyncMs = minSyncMs,
): void {
  for (const { diskFaults } of servers)
    diskFaults.tuning = { ...calmDisk, minSyncMs, maxSyncMs: slowestSyncMs, waitChance: 0 };
}

/** Returns how long `action` takes, in simulated ms. */
async function measure(lab: KvLab, action: () => Promise<unknown>): Promise<number> {
  const start = lab.cluster.clock.now;
  await action();
  return lab.cluster.clock.now - start;
}

/** All clients write, out of step with each other. Each write must wait for a sync, and the leader must stay. */
async function expectStableWrites(lab: KvLab, minSyncMs: number): Promise<void> {
  const leader = await lab.leader();
  const { term } = leader.core!;
  const writers = lab.clients.map(async (client, at) => {
    for (let round = 0; round < 3; round++) {
      await lab.sleep(lab.prng.between(0, minSyncMs));
      const ms = await measure(lab, () => client.append(`key${at}`, `${round};`));
      expect(ms).toBeGreaterThanOrEqual(minSyncMs);
    }
  });
  await Promise.all(writers);
  expect([leader.core?.role, leader.core?.term]).toEqual(["leader", term]);
}

/** Crashes the leader after a write, and returns the other servers. */
async function crashLeader(lab: KvLab): Promise<SimServer[]> {
  await lab.clients[0]!.put("first", "");
  await lab.allApplied(lab.servers, 10 * maxSyncMs);
  const leader = await lab.leader();
  leader.holdDown();
  return lab.servers.filter((server) => server !== leader);
}

describe.each(seeds)("seed %s", { timeout: timeoutMs }, (seed) => {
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
      const lab = createLab(seed, { servers });
      await lab.play(async () => {
        const others = await crashLeader(lab);
        for (const server of others.splice(0, down)) server.holdDown();
        slowDown(others.slice(0, slow), min, max);
        const electionMs = await measure(lab, () => lab.leader());
        expect(electionMs).toBeGreaterThan(min);
        // A sync that is under way, the candidate's vote, and the other votes. Uneven disks may need a second election.
        const maxElectionMs = 3 * max + 2 * raftDefaults.maxElectionTimeoutMs;
        expect(electionMs).toBeLessThan((min === max ? 1 : 2) * maxElectionMs);
        await expectStableWrites(lab, min);
      });
    },
  );

  test("a new cluster starts on slow disks", async () => {
    const lab = createLab(seed);
    slowDown(lab.servers, 0.9 * maxSyncMs, maxSyncMs);
    await lab.play(() => expectStableWrites(lab, 0.9 * maxSyncMs));
  });

  test("the leader stays when all disks become slow, and failover is fast once they recover", async () => {
    const lab = createLab(seed);
    await lab.play(async () => {
      await lab.clients[0]!.put("first", "");
      slowDown(lab.servers, 1_000, maxSyncMs);
      await expectStableWrites(lab, 1_000);
      (await lab.leader()).crash();
      await lab.clients[0]!.put("slow", "");
      for (const { diskFaults } of lab.servers) diskFaults.mend(calmDisk);
      await lab.sleep(2 * maxSyncMs);
      await crashLeader(lab);
      const failoverMs = await measure(lab, () => lab.clients[0]!.put("fast", ""));
      expect(failoverMs).toBeLessThan(2 * raftDefaults.maxElectionTimeoutMs);
    });
  });

  test("the first write of a Clerk succeeds within its default timeout on busy, slow disks", async () => {
    const lab = createLab(seed);
    const [busy, ...fresh] = lab.clients;
    await lab.play(async () => {
      await busy!.put("first", "");
      slowDown(lab.servers, maxSyncMs);
      for (const client of fresh) {
        const load = busy!.put("load", "");
        await lab.sleep(100);
        const ms = await measure(lab, () => client.put("key", ""));
        expect(ms).toBeGreaterThan(2 * maxSyncMs);
        expect(ms).toBeLessThan(clerkDefaults.timeoutMs);
        await load;
      }
    });
  });

  test("leadership is transferred under load on slow disks", async () => {
    const lab = createLab(seed);
    await lab.play(async () => {
      await lab.clients[0]!.put("first", "");
      slowDown(lab.servers, maxSyncMs);
      await lab.clients[0]!.put("slow", "");
      const leader = await lab.leader();
      const target = lab.servers.find((server) => server !== leader)!;
      const writes = lab.clients.map((client) => client.put("pending", ""));
      await lab.sleep(100);
      leader.transfer(target.id);
      await Promise.all(writes);
      await lab.sleep(3 * maxSyncMs);
      expect((await lab.leader()).id).toBe(target.id);
    });
  });

  test("a node that lost its data rejoins by snapshot on slow disks", async () => {
    const lab = createLab(seed, { snapshotLogBytes: 1_000 });
    await lab.play(async () => {
      for (let i = 0; i < 30; i++) await lab.clients[0]!.put(`key${i}`, "v".repeat(100));
      await lab.sleep(1_000);
      const leader = await lab.leader();
      expect(leader.core!.log.firstIndex).toBeGreaterThan(1);
      const wiped = lab.servers.find((server) => server !== leader)!;
      slowDown(lab.servers, maxSyncMs);
      wiped.wipe();
      expect(wiped.isJoining).toBe(true);
      while (wiped.isJoining) await lab.clients[0]!.put("load", "");
      await expectStableWrites(lab, maxSyncMs);
    });
  });

  test("a longer election timeout is enough for a round trip of 1.2 s", async () => {
    const raft = { heartbeatMs: 250, minElectionTimeoutMs: 3_000, maxElectionTimeoutMs: 5_000 };
    const lab = createLab(seed, { raft }, 600);
    await lab.play(async () => {
      await crashLeader(lab);
      await expectStableWrites(lab, 1_200);
    });
  });
});

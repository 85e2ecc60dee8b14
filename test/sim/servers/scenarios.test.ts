import { describe, expect, test } from "vitest";
import { rpcDefaults } from "../../../rpc/options.js";
import { KvLab } from "../labs/kv/kvLab.js";
import type { LinkTuning } from "../sockets/simTcp.js";
import { isTooLarge, type SimClient } from "./simClient.js";
import type { SimServer } from "./simServer.js";

/*
 * Whole servers with the real RPC layer over links with a limited rate. Each scenario once stopped
 * a simulated cluster, or lost a write.
 */

const seeds = [1];
const timeoutMs = 120_000;
/** In simulated time. */
const maxStoryMs = 60_000;

function links(mbits: number, latencyMs: number): LinkTuning {
  return { minMbits: mbits, maxMbits: mbits, latencyMs, maxSocketBytes: 4 * 1024 * 1024 };
}

async function settledLeader(lab: KvLab): Promise<SimServer> {
  await lab.sleep(2_000);
  return lab.leader();
}

/** Puts the largest value that the servers take. */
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
  test(
    "the largest value that a server takes does not stop a cluster with a node down",
    async () => {
      const lab = new KvLab(seed, { servers: 3, clients: 1, links: links(1_000, 0.2), maxStoryMs });
      const [client] = lab.clients;
      await lab.play(async () => {
        const leader = await settledLeader(lab);
        const { term } = leader.core!;
        lab.servers.find((server) => server !== leader)!.holdDown();
        await putLargest(client!);
        await client!.put("a", "A");
        await lab.sleep(2_000);
        expect([leader.core?.role, leader.core?.term]).toEqual(["leader", term]);
      });
    },
    timeoutMs,
  );

  test(
    "a value whose transfer takes longer than an election timeout doesn't change the leader",
    async () => {
      const lab = new KvLab(seed, { servers: 3, clients: 2, links: links(20, 5), maxStoryMs });
      const [client, other] = lab.clients;
      await lab.play(async () => {
        const leader = await settledLeader(lab);
        const { term } = leader.core!;
        await Promise.all([
          client!.put("large", "0123;".repeat(300_000)),
          lab.sleep(100).then(() => other!.put("a", "A")),
        ]);
        expect([leader.core?.role, leader.core?.term]).toEqual(["leader", term]);
      });
    },
    timeoutMs,
  );

  test(
    "a follower that needs a snapshot catches up over a slow link under load",
    async () => {
      const lab = new KvLab(seed, {
        servers: 3,
        clients: 4,
        snapshotLogBytes: 20_000,
        // Small in proportion to the state, as the default is for a state of 40 MB.
        raft: { snapshotChunkBytes: 1_000 },
        links: links(100, 25),
        maxStoryMs,
      });
      await lab.play(async () => {
        const leader = await settledLeader(lab);
        const away = lab.servers.find((server) => server !== leader)!;
        away.holdDown();
        const { clock } = lab.cluster;
        const loadEnd = clock.now + 16_000;
        const write = async (client: SimClient, at: number): Promise<void> => {
          for (let round = 0; clock.now < loadEnd; round++)
            await client.put(`${at}.${round % 5}`, `${round};`.padEnd(3_000));
        };
        const load = Promise.all(lab.clients.map(write));
        await lab.sleep(5_000);
        away.letUp();
        await lab.sleep(10_000);
        const committed = lab.cluster.invariants.commitIndex;
        await load;
        expect(away.lastApplied).toBeGreaterThanOrEqual(committed);
      });
    },
    timeoutMs,
  );

  test(
    "a node that lost its disk doesn't help to overwrite an acknowledged write",
    async () => {
      const lab = new KvLab(seed, { servers: 3, clients: 1, links: links(1_000, 0.2), maxStoryMs });
      const [client] = lab.clients;
      await lab.play(async () => {
        const leader = await settledLeader(lab);
        const [apart, loser] = lab.servers.filter((server) => server !== leader);
        lab.split([apart!]);
        await client!.put("a", "A");
        loser!.wipe();
        lab.split([leader]);
        await lab.sleep(10_000);
        lab.heal();
        await client!.put("b", "B");
        expect(await client!.get("a")).toBe("A");
      });
    },
    timeoutMs,
  );
});

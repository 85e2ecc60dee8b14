/** Helpers for the tests ported from the MIT 6.5840 KV lab. */

import type { KvOptions } from "../../../../kvserver/options.js";
import { raftDefaults } from "../../../../raft/options.js";
import { sameMembers } from "../../memberChanges.js";
import { reliableNetwork, unreliableNetwork } from "../../network.js";
import { tightBoundPpm } from "../../nodeClock.js";
import { Servers, type ServerCluster } from "../../servers/servers.js";
import { healthyDisk, plainClients, type ServerTuning } from "../../servers/serverTuning.js";
import type { SimClient } from "../../servers/simClient.js";
import type { SimServer } from "../../servers/simServer.js";
import { SimCluster } from "../../simCluster.js";
import type { LinkTuning } from "../../sockets/simTcp.js";
import { electionMs } from "../seeds.js";

const maxClockDrift = 0.01;
const defaultMaxMs = 300_000;

export interface ScenarioOptions extends Partial<ServerTuning> {
  readonly clients: number;
  readonly unreliable?: boolean;
  /** Log size in bytes that triggers a snapshot. Default: no snapshots. */
  readonly snapshotLogBytes?: number | undefined;
  readonly kv?: Partial<KvOptions>;
  /** Time limit for the scenario, in simulated ms. */
  readonly maxMs?: number;
}

/** Creates a cluster of 3 servers, or of `options.nodes`, without random faults or load. */
export function createServers(seed: number, options: ScenarioOptions): ServerCluster {
  const {
    clients,
    unreliable,
    snapshotLogBytes = -1,
    maxMs = defaultMaxMs,
    raft,
    kv,
    ...rest
  } = options;
  return new SimCluster(Servers, seed, {
    nodes: 3,
    oldVersionNodes: 0,
    raft: {
      ...raftDefaults,
      maxLeaseClockDriftPpm: tightBoundPpm(maxClockDrift),
      // Shorter than the defaults, because lost messages are detected only by timeout here.
      snapshotChunkTimeoutMs: 300,
      snapshotInstallTimeoutMs: 1_000,
      ...raft,
    },
    kv: { snapshotLogBytes, trailingEntries: 0, commandCodec: "compact", ...kv },
    // Small segments let compaction delete files early.
    segmentBytes: 4_096,
    links: null,
    users: false,
    members: sameMembers,
    network: unreliable === true ? unreliableNetwork : reliableNetwork,
    disk: { ...healthyDisk, keepChance: 0 },
    maxClockDrift,
    maxTickMs: 0.2,
    client: { ...plainClients, clients, timeoutMs: maxMs },
    ...rest,
  });
}

/**
 * Runs `scenario` on the cluster from `createServers`.
 * Then checks the invariants, and that the clients' history is linearizable.
 */
export async function runScenario(
  seed: number,
  options: ScenarioOptions,
  scenario: (cluster: ServerCluster, clients: readonly SimClient[]) => Promise<void>,
): Promise<void> {
  const { unreliable, maxMs = defaultMaxMs } = options;
  const cluster = createServers(seed, options);
  let isOver = false;
  cluster.start();
  try {
    scenario(cluster, cluster.kind.clients).then(
      () => (isOver = true),
      (error: unknown) => cluster.kind.fail(error as Error),
    );
    await cluster.runUntilOrFail(`the scenario takes more than ${maxMs} ms`, maxMs, () => isOver);
    if (unreliable === true && cluster.network.lostCount === 0)
      throw new Error("no message was lost");
    cluster.invariants.checkAll();
    cluster.kind.checkClients();
  } finally {
    await cluster.kind.tearDown();
  }
}

/** Creates uniform-bandwidth links, over which the nodes use the real RPC layer. */
export function createLinks(mbits: number, latencyMs: number): LinkTuning {
  return { minMbits: mbits, maxMbits: mbits, latencyMs, maxSocketBytes: 4 * 1024 * 1024 };
}

export async function waitForLeader(cluster: ServerCluster): Promise<SimServer> {
  while (cluster.leader === undefined) await cluster.sleep(raftDefaults.heartbeatMs);
  return cluster.leader;
}

/** Waits until all servers have applied all committed entries. @throws Error after `maxMs`. */
export async function waitForApplied(
  cluster: ServerCluster,
  maxMs = 5 * electionMs,
): Promise<void> {
  const { clock, nodes, invariants } = cluster;
  const deadline = clock.now + maxMs;
  while (nodes.some(({ lastApplied }) => lastApplied < invariants.commitIndex)) {
    if (clock.now > deadline) throw new Error("a server did not catch up");
    await cluster.sleep(raftDefaults.heartbeatMs);
  }
}

/** Restricts the client at this index to the servers in `group`. */
export function confine(cluster: ServerCluster, client: number, group: readonly SimServer[]): void {
  const endpoint = cluster.kind.clientEndpoints[client]!;
  for (const { id } of cluster.nodes.filter((server) => !group.includes(server))) {
    cluster.network.block(endpoint, id);
    cluster.network.block(id, endpoint);
  }
}

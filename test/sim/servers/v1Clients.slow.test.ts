import { expect, test } from "vitest";
import { sampleCases } from "../../support/thorough.js";
import { sameMembers } from "../memberChanges.js";
import { SimCluster } from "../simCluster.js";
import { Servers } from "./servers.js";
import { healthyDisk, plainClients } from "./serverTuning.js";

test.each(
  sampleCases([
    [1, "compact"],
    [2, "compact"],
    [3, "compact"],
    [4, "boost"],
  ] as const),
)("protocol v1 clients keep their guarantees: seed %i, %s", async (seed, commandCodec) => {
  const cluster = new SimCluster(Servers, seed, {
    nodes: 3,
    oldVersionNodes: 0,
    runMs: 15_000,
    raft: { heartbeatMs: 25, minElectionTimeoutMs: 100, maxElectionTimeoutMs: 200 },
    kv: { commandCodec },
    users: false,
    links: null,
    steady: null,
    members: sameMembers,
    disk: healthyDisk,
    maxClockDrift: 0.01,
    network: {
      minDelayMs: 0.5,
      maxDelayMs: 5,
      lossChance: 0.01,
      duplicateChance: 0.05,
      slowChance: 0.02,
      maxSlowMs: 400,
      inOrder: false,
    },
    faults: {
      maxIntervalMs: 1_500,
      maxDurationMs: 1_000,
      minStableMs: 0,
      kinds: ["crash", "isolate leader", "split", "transfer"],
    },
    client: { ...plainClients, clients: 6, v1Clients: 6, maxThinkMs: 50 },
  });
  await cluster.run();
  const counts = cluster.kind.v1Clients.map((client) => client.counts);
  expect(counts.every(({ completed }) => completed > 0)).toBe(true);
  expect(counts.some(({ timeouts }) => timeouts > 0)).toBe(true);
  expect(counts.some(({ duplicates }) => duplicates > 0)).toBe(true);
});

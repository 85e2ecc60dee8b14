import { expect, test } from "vitest";
import { sameMembers } from "../memberChanges.js";
import { SimCluster } from "../simCluster.js";
import { Servers } from "./servers.js";
import { healthyDisk, plainClients } from "./serverTuning.js";

/* Frequent elections and long delays make forwarded writes arrive out of order, and after their term has ended. */

test.each([1, 2, 3, 4])("forwarded etcd writes are applied at most once: seed %i", async (seed) => {
  const result = await new SimCluster(Servers, seed, {
    nodes: 3,
    oldVersionNodes: 0,
    runMs: 5_000,
    raft: { heartbeatMs: 25, minElectionTimeoutMs: 100, maxElectionTimeoutMs: 200 },
    kv: {},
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
      slowChance: 0.2,
      maxSlowMs: 400,
      inOrder: false,
    },
    faults: { maxIntervalMs: 150, maxDurationMs: 200, minStableMs: 0, kinds: ["transfer"] },
    client: { ...plainClients, clients: 8, etcdClients: 8, maxThinkMs: 20, locks: true },
  }).run();
  expect(result.forwarded).toBeGreaterThan(0);
  expect(result.reproposed).toBeGreaterThan(0);
  expect(result.resent).toBeGreaterThan(0);
});

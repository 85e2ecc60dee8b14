import { expect, test } from "vitest";
import { sameMembers } from "../memberChanges.js";
import { SimCluster } from "../simCluster.js";
import { Servers } from "./servers.js";
import { healthyDisk, plainClients } from "./serverTuning.js";

function run(seed: number) {
  return new SimCluster(Servers, seed, {
    nodes: 3,
    oldVersionNodes: 0,
    runMs: 15_000,
    raft: { heartbeatMs: 25, minElectionTimeoutMs: 100, maxElectionTimeoutMs: 200 },
    kv: { commandCodec: "compact" },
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
    client: { ...plainClients, clients: 4, storeChance: 1, maxThinkMs: 50 },
  }).run();
}

test.each([1, 2, 3])("unawaited writes take effect in order: seed %i", async (seed) => {
  const { writeBatches, getBatches } = await run(seed);
  expect(writeBatches).toBeGreaterThan(0);
  expect(getBatches).toBeGreaterThan(0);
});

test("a run with batches is deterministic", async () => {
  expect(await run(1)).toEqual(await run(1));
});

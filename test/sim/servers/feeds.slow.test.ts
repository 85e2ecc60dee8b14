import { expect, test } from "vitest";
import { sameMembers } from "../memberChanges.js";
import { reliableNetwork } from "../network.js";
import { SimCluster } from "../simCluster.js";
import { Servers } from "./servers.js";
import { healthyDisk, plainClients } from "./serverTuning.js";

/** Upgrades three nodes of the previous release under faults. The short history makes followers fall behind it. */
function createCluster(seed: number, feeds: boolean) {
  return new SimCluster(Servers, seed, {
    nodes: 3,
    oldVersionNodes: 3,
    oldVersion: 2,
    runMs: 8_000,
    raft: { heartbeatMs: 50, minElectionTimeoutMs: 200, maxElectionTimeoutMs: 400 },
    kv: { defaultHistoryBytes: 1_000, snapshotLogBytes: 5_000 },
    users: false,
    links: null,
    steady: null,
    members: sameMembers,
    disk: { ...healthyDisk, keepChance: 0.5 },
    network: { ...reliableNetwork, maxDelayMs: 5 },
    maxClockDrift: 0.01,
    faults: {
      maxIntervalMs: 2_000,
      maxDurationMs: 500,
      minStableMs: 500,
      kinds: ["crash", "isolate leader", "split", "transfer"],
    },
    client: { ...plainClients, maxThinkMs: 500, feeds },
  });
}

test("feeds stay exact through upgrades, rollbacks, and crashes while the version rises", async () => {
  const missing = new Set([
    "appended",
    "followed",
    "trimmedCursors",
    "unsupported",
    "rollbacks",
    "raiseCrashes",
  ] as const);
  for (let seed = 1; missing.size > 0; seed++) {
    expect(seed, `no run had ${[...missing].join(", ")}`).toBeLessThan(20);
    const counts = await createCluster(seed, true).run();
    for (const name of missing) if (counts[name]! > 0) missing.delete(name);
  }
});

test("an upgraded cluster stays at version 2 until RaiseVersion, if nothing is appended", async () => {
  const versions = new Set<number>();
  for (let seed = 1; !versions.has(2) || !versions.has(3); seed++) {
    expect(seed).toBeLessThan(20);
    const cluster = createCluster(seed, false);
    const { raiseCalls } = await cluster.run();
    const { committedVersion } = cluster.invariants.versions;
    expect(committedVersion).toBeLessThanOrEqual(raiseCalls === 0 ? 2 : 3);
    versions.add(committedVersion);
  }
});

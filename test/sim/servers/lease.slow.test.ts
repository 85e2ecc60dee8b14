import { rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, test } from "vitest";
import { reliableNetwork } from "../network.js";
import { tightBoundPpm } from "../nodeClock.js";
import { SimCluster } from "../simCluster.js";
import { Servers } from "./servers.js";
import { healthyDisk, plainClients } from "./serverTuning.js";

/*
 * Lease reads (thesis §6.4.1). Leaders are partitioned together with some clients until a new leader is elected, under
 * heavy clock drift. A leader that overestimates its lease serves stale reads to those clients.
 */

const maxDrift = 0.8;
/** The first seed known to produce a stale read. */
const firstSeed = 10;
/** Only about one seed in seven produces a stale read. */
const lastSeed = 60;
const drawTo = join(tmpdir(), `lease-test-${process.pid}`);

async function verdict(seed: number, maxLeaseClockDriftPpm: number): Promise<string> {
  const cluster = new SimCluster(Servers, seed, {
    drawTo,
    // Rely only on the linearizability check of the client history.
    checksReads: false,
    nodes: 3,
    oldVersionNodes: 0,
    runMs: 15_000,
    raft: {
      readMode: "lease",
      maxLeaseClockDriftPpm,
      minElectionTimeoutMs: 600,
      maxElectionTimeoutMs: 650,
    },
    network: reliableNetwork,
    disk: healthyDisk,
    maxClockDrift: maxDrift,
    maxTickMs: 0,
    minorityLostChance: 0,
    faults: {
      maxIntervalMs: 3_000,
      maxDurationMs: 4_000,
      minStableMs: 500,
      kinds: ["isolate leader", "isolate leader", "clock drift"],
    },
    client: {
      ...plainClients,
      clients: 8,
      maxThinkMs: 20,
      keys: 1,
      readChance: 0.9,
      timeoutMs: 500,
    },
  });
  try {
    await cluster.run();
    return "legal";
  } catch (error) {
    return (error as Error).message.split("\n")[0]!;
  } finally {
    await rm(drawTo, { recursive: true, force: true });
  }
}

test("lease reads are linearizable within the clock drift bound, and stale reads are detected beyond it", async () => {
  for (let seed = firstSeed; seed <= lastSeed; seed++) {
    const unbounded = await verdict(seed, 0);
    if (unbounded === "legal") continue;
    expect(unbounded).toMatch(/illegal history|not strictly serializable/);
    expect(await verdict(seed, tightBoundPpm(maxDrift))).toBe("legal");
    return;
  }
  expect.unreachable("no seed produced a stale read");
});

/** `npm run bench -- sim`: measures simulated seconds per real second for a typical cluster. */

import { reliableNetwork } from "./network.js";
import { Servers } from "./servers/servers.js";
import { healthyDisk, plainClients, type ServerTuning } from "./servers/serverTuning.js";
import { SimCluster } from "./simCluster.js";

const runs = 10;
const runMs = 60_000;

/** Five nodes with default settings, three clients, and a fault about every two seconds. */
const usual: Partial<ServerTuning> = {
  nodes: 5,
  oldVersionNodes: 0,
  runMs,
  raft: {},
  kv: { snapshotLogBytes: 50_000 },
  segmentBytes: 65_536,
  network: reliableNetwork,
  disk: healthyDisk,
  maxClockDrift: 0.01,
  maxTickMs: 0,
  minorityLostChance: 0,
  faults: {
    maxIntervalMs: 3_000,
    maxDurationMs: 500,
    minStableMs: 500,
    kinds: ["crash", "crash leader", "isolate leader", "split", "pause", "stall disk"],
  },
  client: { ...plainClients, appendChance: 0.2 },
};

/** Simulated seconds per wall-clock second and per CPU second. */
interface Rates {
  readonly real: number;
  readonly processor: number;
}

async function measure(seed: number): Promise<Rates> {
  const startedAt = performance.now();
  const before = process.cpuUsage();
  const { simulatedMs, events, operations } = await new SimCluster(Servers, seed, usual).run();
  const { user, system } = process.cpuUsage(before);
  const rates = {
    real: simulatedMs / (performance.now() - startedAt),
    processor: simulatedMs / ((user + system) / 1_000),
  };
  console.log(
    `seed ${seed}: ${(simulatedMs / 1_000).toFixed(0)} simulated s, ${events} events, ` +
      `${operations} operations: ${formatRates(rates)}`,
  );
  return rates;
}

function formatRates({ real, processor }: Rates): string {
  return `${real.toFixed(0)} per real s, ${processor.toFixed(0)} per CPU s`;
}

function median(values: readonly number[]): number {
  return [...values].sort((a, b) => a - b)[values.length >> 1]!;
}

const rates: Rates[] = [];
for (let seed = 1; seed <= runs; seed++) rates.push(await measure(seed));
const medians = {
  real: median(rates.map(({ real }) => real)),
  processor: median(rates.map(({ processor }) => processor)),
};
console.log(`median: ${formatRates(medians)}`);

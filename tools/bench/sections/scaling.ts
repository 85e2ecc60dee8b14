/** Checks that time and memory follow the work. Each row has two cases, and one figure, whose name is its unit. */

import { setTimeout as sleep } from "node:timers/promises";
import { listKeys, putAll, Server } from "../scaling/server.js";
import { workloads, type Workload } from "../scaling/workloads.js";
import { readMemoryBytes } from "../support/processes.js";
import { measureRounds, valueBytes, type Plan, type Row } from "../support/results.js";

const value = "v".repeat(valueBytes);
const burstWrites = 1_000_000;
const maxAgeMs = 1_000;
const releaseMs = 60_000;
const allowanceMiB = 200;

/** Each makes `count` writes, and returns the bytes of the data that remains. */
const bursts: Record<string, (server: Server, count: number) => Promise<number>> = {
  async "Memory after expiry of 1,000,000 overwrites"({ clerk }, count) {
    const keys = listKeys(1_000);
    for (let done = 0; done < count; done += keys.length) await putAll(clerk, keys, value);
    return keys.length * (keys[0]!.length + valueBytes);
  },
  async "Memory after expiry of 1,000,000 deleted keys"({ clerk }, count) {
    await putAll(clerk, listKeys(count), value);
    await clerk.deleteRange({ prefix: "0" });
    // The history always keeps its latest revision.
    await clerk.put("later", "");
    return 0;
  },
};

function readMiB({ child }: Server): number {
  return readMemoryBytes(child.pid!, "VmRSS") / 2 ** 20;
}

async function measureRelease(
  name: string,
  server: Server,
  boundMiB: number,
  scale: number,
): Promise<Row> {
  await server.clerk.setRetention({ maxAgeMs });
  await sleep(maxAgeMs + releaseMs * scale);
  return { name, samples: { bound: [{ MiB: boundMiB }], measured: [{ MiB: readMiB(server) }] } };
}

/** @param index keeps the keys of the server's workloads apart. */
export async function measureWorkload(
  server: Server,
  workload: Workload,
  index: number,
  { rounds, scale }: Plan,
): Promise<Row> {
  const { name, size, cases, unit = "CPU ms" } = workload;
  const targets = [];
  for (const at of [0, 1]) {
    const isSecond = at === 1;
    const count = Math.ceil(size * scale) * (isSecond && cases === undefined ? 10 : 1);
    const prefix = `${index}/${at}/`;
    const view = server.clerk.namespace(prefix);
    const run = await workload.prepare({ server, view, prefix, keys: listKeys(count), isSecond });
    targets.push({ name: cases?.[at] ?? count.toLocaleString("en-US"), run });
  }
  // A warm-up.
  await targets[0]!.run();
  return measureRounds(name, targets, workload.rounds ?? rounds, async ({ run }) => ({
    [unit]: await run(),
  }));
}

export async function measure(plan: Plan): Promise<Row[]> {
  // These servers idle while the other workloads run.
  const releases: Promise<Row>[] = [];
  for (const [name, burst] of Object.entries(bursts)) {
    console.error(`  ${name}`);
    const server = await Server.start();
    const idleMiB = readMiB(server);
    const liveMiB = (await burst(server, burstWrites * plan.scale)) / 2 ** 20;
    releases.push(measureRelease(name, server, idleMiB + 2 * liveMiB + allowanceMiB, plan.scale));
  }
  const server = await Server.start();
  const rows: Row[] = [];
  for (const [at, workload] of workloads.entries())
    rows.push(await measureWorkload(server, workload, at, plan));
  return [...(await Promise.all(releases)), ...rows];
}

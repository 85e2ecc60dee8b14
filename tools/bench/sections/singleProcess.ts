/**
 * Opens a store, and writes and reads a key. Arguments: STORE DIRECTORY [SCALE]
 * With a scale, it also measures the store, and prints the figures as JSON.
 */

import { setTimeout as sleep } from "node:timers/promises";
import { embeddedStores, type OpenStore } from "../support/embeddedStores.js";
import { valueBytes, type Sample } from "../support/results.js";

/** Leaves out the compilation and the garbage collection that follow the start. */
const settleMs = 10_000;
const idleMs = 4_000;
const loadMs = 1_500;

const readMemoryMiB = (): number => process.memoryUsage.rss() / 2 ** 20;

/** Every value differs, because SQLite neither writes nor syncs an update that changes nothing. */
const createValue = (n: number): string => String(n).padEnd(valueBytes, "v");

async function measureIdle(scale: number): Promise<Sample> {
  await sleep(settleMs * scale);
  const before = process.cpuUsage();
  await sleep(idleMs * scale);
  const { user, system } = process.cpuUsage(before);
  const cpuMs = (user + system) / 1_000;
  return { idleCpuPercent: (100 * cpuMs) / (idleMs * scale), idleMiB: readMemoryMiB() };
}

async function measureCalls(store: OpenStore, scale: number): Promise<Sample> {
  // Imported late, so that it adds to neither the time of a script nor the idle memory.
  const { failed, keys, measureLoad, runAll } = await import("../support/load.js");
  const keyCount = Math.ceil(keys.length * scale);
  let count = 0;
  const nextKey = (): string => keys[count++ % keyCount]!;
  const put = () => Promise.resolve(store.put(nextKey(), createValue(count)));
  const get = () => Promise.resolve(store.get(nextKey()));
  const measureRate = async (call: () => Promise<unknown>, inFlight: number): Promise<number> => {
    const load = { inFlight, durationMs: loadMs * scale, pids: [] };
    return (await measureLoad((done) => void call().then(done, failed), load))["perSecond"]!;
  };
  await runAll(keyCount, put);
  return {
    concurrentPutsPerSecond: await measureRate(put, 64),
    sequentialPutsPerSecond: await measureRate(put, 1),
    concurrentGetsPerSecond: await measureRate(get, 64),
    sequentialGetsPerSecond: await measureRate(get, 1),
    busyMiB: readMemoryMiB(),
  };
}

async function main([name, dir, scale]: string[]): Promise<void> {
  const store = await embeddedStores.find((each) => each.name === name)!.open(dir!);
  await store.put("key", createValue(process.pid));
  await store.get("key");
  if (scale !== undefined) {
    const idle = await measureIdle(Number(scale));
    console.log(JSON.stringify({ ...idle, ...(await measureCalls(store, Number(scale))) }));
  }
  await store.close();
}

await main(process.argv.slice(2));

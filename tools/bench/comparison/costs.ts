/** Workloads of a fixed size, which each checkout runs in turn on a new cluster. */

import { randomUUID } from "node:crypto";
import { runAll } from "../support/load.js";
import { valueBytes, type Sample } from "../support/results.js";
import { load, withStore, type Store } from "./checkout.js";
import {
  deleteEach,
  deleteRange,
  expireInOrder,
  expireTogether,
  measureDeletion,
  measureGetMany,
} from "./deletions.js";

export interface Cost {
  /** The number of keys or jobs. */
  readonly size: number;
  measure(checkout: string, count: number): Promise<Sample>;
}

/** Returns the server's CPU time to insert and delete a key, in µs. */
async function measureKeys(store: Store, keys: readonly string[]): Promise<number> {
  const insertAndDelete = async (count: number): Promise<void> => {
    await runAll(count, (n) => store.clerk.put(keys[n]!, "value"), 256);
    await runAll(count, (n) => store.clerk.delete(keys[n]!), 256);
  };
  await insertAndDelete(Math.ceil(keys.length / 5));
  return (1_000 * (await store.measureCpuMs(() => insertAndDelete(keys.length)))) / keys.length;
}

/** The keys with a random start are as long as those with a shared prefix, which isolates the cost of the prefix. */
async function measureKeyShapes(checkout: string, count: number): Promise<Sample> {
  const tenants = Array.from({ length: 10 }, () => `tenant/${randomUUID()}/orders/`);
  const measure = (getKey: (tenant: string, id: string) => string): Promise<number> => {
    const keys = Array.from({ length: count }, (_, n) => getKey(tenants[n % 10]!, randomUUID()));
    return withStore(checkout, 1, (store) => measureKeys(store, keys));
  };
  const short = await measure((_, id) => id.slice(-12));
  const shared = await measure((tenant, id) => tenant + id);
  const randomStart = await measure((tenant, id) => id + tenant);
  return {
    "server CPU µs, short": short,
    "server CPU µs, shared prefix": shared,
    "shared prefix / short": shared / short,
    "shared prefix / random start": shared / randomStart,
  };
}

const workerSetups = [
  { workers: 1, concurrency: 64 },
  { workers: 3, concurrency: 16 },
  { workers: 30, concurrency: 2 },
] as const;

/** Drains a backlog. Each worker has its own Clerk in this process, which does nothing else meanwhile. */
async function drain(
  store: Store,
  { workers, concurrency }: (typeof workerSetups)[number],
  count: number,
): Promise<Sample> {
  const { Queue } = load(store.checkout, "recipes");
  const [name, payload] = [randomUUID().slice(0, 8), "v".repeat(valueBytes)];
  const queue = new Queue(store.clerk, name);
  await runAll(count, () => queue.enqueue(payload), 256);
  const clerks = Array.from({ length: workers }, () => store.connect());
  await Promise.all(clerks.map((clerk) => clerk.put("ready", "")));

  let [elapsedMs, workerUs] = [0, 0];
  const serverMs = await store.measureCpuMs(async () => {
    const [began, cpuBefore] = [performance.now(), process.cpuUsage()];
    const tasks: { stop(): Promise<void> }[] = [];
    let handled = 0;
    await new Promise<void>((resolve) => {
      const handle = (): void => {
        if (++handled === count) resolve();
      };
      for (const clerk of clerks) tasks.push(new Queue(clerk, name).work(handle, { concurrency }));
    });
    await Promise.all(tasks.map((task) => task.stop()));
    const { user, system } = process.cpuUsage(cpuBefore);
    [elapsedMs, workerUs] = [performance.now() - began, user + system];
  });
  const label = workers === 1 ? "1 worker" : `${workers} workers`;
  return {
    [`${label}, jobs/s`]: (1_000 * count) / elapsedMs,
    [`${label}, worker CPU µs per job`]: workerUs / count,
    [`${label}, servers' CPU µs per job`]: (1_000 * serverMs) / count,
  };
}

async function measureJobs(store: Store, count: number): Promise<Sample> {
  await drain(store, workerSetups[1], count);
  const sample = {};
  for (const setup of workerSetups) Object.assign(sample, await drain(store, setup, count));
  return sample;
}

const deletions = [
  { name: "delete", deletion: deleteEach, size: 50_000 },
  { name: "delete-range", deletion: deleteRange, size: 200_000 },
  { name: "expiry", deletion: expireTogether, size: 200_000 },
  { name: "expiry-in-order", deletion: expireInOrder, size: 200_000 },
];

export const costs = new Map<string, Cost>();
for (const { name, deletion, size } of deletions)
  for (const readsPast of [false, true])
    costs.set(readsPast ? `${name}+past` : name, {
      size,
      measure: (checkout, count) =>
        withStore(checkout, 1, (store) => measureDeletion(store, deletion, count, readsPast)),
    });
costs.set("get-many", {
  size: 50_000,
  measure: (checkout, count) => withStore(checkout, 1, (store) => measureGetMany(store, count)),
});
costs.set("keys", { size: 50_000, measure: measureKeyShapes });
costs.set("jobs", {
  size: 4_000,
  measure: (checkout, count) => withStore(checkout, 3, (store) => measureJobs(store, count)),
});

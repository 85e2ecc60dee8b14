import { once } from "node:events";
import { Worker } from "node:worker_threads";
import {
  closedLoop,
  openLoop,
  type LoadResult,
  type LoadTimes,
  type Operation,
} from "../kv/load.js";
import { formatKey, findStride } from "../kv/keys.js";
import type { DataClient, KeyRange, Lease, SwapResult } from "./client.js";
import type { GetterData } from "./getter.js";
import { monotonicMs, stamped } from "./sentTime.js";
import type { DeliveryReport, WatcherData } from "./watcher.js";

/** Workload context: a warmed-up cluster with all keys preloaded. */
export interface WorkloadContext {
  readonly store: string;
  /** The leader's address. */
  readonly address: string;
  readonly client: DataClient;
  readonly keys: readonly string[];
  readonly value: Uint8Array;
  readonly times: LoadTimes;
}

export interface Figure {
  readonly value: number;
  readonly unit: "/s" | "ms";
  /** In ms. */
  readonly p99?: number;
}

/** Resolves to null if the store does not support the workload. */
export type Workload = (bench: WorkloadContext) => Promise<Figure | null>;

function loop(
  inFlight: number,
  operationOf: (bench: WorkloadContext) => Operation | null,
): Workload {
  return async (bench) => {
    const operation = operationOf(bench);
    return operation === null ? null : toFigure(await closedLoop(operation, inFlight, bench.times));
  };
}

function toFigure({ opsPerSecond, p99, failures }: LoadResult): Figure {
  if (failures > 0) throw new Error(`${failures} calls failed`);
  return { value: opsPerSecond, unit: "/s", p99 };
}

// --- writes

const put = ({ client, keys, value }: WorkloadContext): Operation => {
  const stride = findStride(keys.length);
  return (n) => client.put(keys[(n * stride) % keys.length]!, value);
};

/** Uncontended compare-and-swap: only the first swap of each key fails. */
const swap = ({ client, keys, value }: WorkloadContext): Operation => {
  const stride = findStride(keys.length);
  const revisions = keys.map(() => 0);
  return async (n) => {
    const index = (n * stride) % keys.length;
    const swapped = await client.swap(keys[index]!, value, revisions[index]!);
    revisions[index] = swapped.revision;
  };
};

const putAndDelete = ({ client, value }: WorkloadContext): Operation => {
  return async (n) => {
    await client.put(`gone${n % 1_000}`, value);
    await client.delete(`gone${n % 1_000}`);
  };
};

/** Each call retries until its swap succeeds, so only successes are counted. */
const swapHotKey = ({ client, value }: WorkloadContext): Operation => {
  let newest = 0;
  return async () => {
    let swapped: SwapResult = { ok: false, revision: newest };
    while (!swapped.ok) swapped = await client.swap("hot", value, swapped.revision);
    newest = Math.max(newest, swapped.revision);
  };
};

const updateHotKey = ({ client: { update }, value }: WorkloadContext): Operation | null =>
  update === null ? null : () => update("updated", value);

const addToHotKey = ({ client: { add } }: WorkloadContext): Operation | null =>
  add === null ? null : () => add("sum");

// --- ranges

function rangeFrom(first: number, count: number): KeyRange {
  return [formatKey(first), formatKey(first + count)];
}

/** Reads `count` consecutive keys, starting at a different key each time. */
function list(count: number): (bench: WorkloadContext) => Operation {
  return ({ client, keys }) => {
    const places = keys.length - count + 1;
    const stride = findStride(places);
    return async (n) => {
      const found = await client.list(rangeFrom((n * stride) % places, count));
      if (found !== count) throw new Error(`${found} of ${count} keys`);
    };
  };
}

const countAll = ({ client, keys }: WorkloadContext): Operation => {
  const all = rangeFrom(0, keys.length);
  return () => client.count(all);
};

/** Measures get latency during continuous full scans. */
const getsDuringScans: Workload = async (bench) => {
  const { store, address, keys, times } = bench;
  const workerData: GetterData = { store, address, keys: keys.length, ...times };
  const worker = new Worker(new URL("getter.js", import.meta.url), { workerData });
  const gets = once(worker, "message") as Promise<[LoadResult]>;
  await closedLoop(list(keys.length)(bench), 1, times);
  const [{ p99, p50 }] = await gets;
  return { value: p50, unit: "ms", p99 };
};

// --- leases

const leasesKept = 64;
const longTtlMs = 60_000;

function grantKept({ client, value }: WorkloadContext): Promise<Lease[]> {
  return Promise.all(
    Array.from({ length: leasesKept }, (_, n) => client.putWithLease(`kept${n}`, value, longTtlMs)),
  );
}

const keepOneAlive: Workload = async (bench) => {
  const leases = await grantKept(bench);
  const renew: Operation = (n) => bench.client.keepAlive([leases[n % leasesKept]!]);
  return loop(leasesKept, () => renew)(bench);
};

/** Throughput is counted in leases, not calls. */
const keepAllAlive: Workload = async (bench) => {
  const leases = await grantKept(bench);
  const calls = await closedLoop(() => bench.client.keepAlive(leases), 1, bench.times);
  return toFigure({ ...calls, opsPerSecond: calls.opsPerSecond * leasesKept });
};

const pollMs = 20;

/** Waits until the range is empty, and returns the delay after `due`. */
async function measureExpiryDelay(
  client: DataClient,
  range: KeyRange,
  due: number,
): Promise<Figure> {
  while (!(await client.isEmpty(range)))
    await new Promise((resolve) => setTimeout(resolve, pollMs));
  return { value: performance.now() - due, unit: "ms" };
}

const leasesEnding = 10_000;
const shortTtlMs = 5_000;

/** Measures the maximum expiry delay across many leases. */
const expireLeases: Workload = async ({ client, value }) => {
  let next = 0;
  const grant = async (): Promise<void> => {
    while (next < leasesEnding) await client.putWithLease(`lease${next++}`, value, shortTtlMs);
  };
  await Promise.all(Array.from({ length: 64 }, grant));
  const due = performance.now() + shortTtlMs;
  return measureExpiryDelay(client, ["lease", "leasf"], due);
};

const expiringKeys = 100_000;
const keysPerWrite = 50;
const dueInMs = 20_000;

/** Measures the maximum expiry delay across many keys with the same deadline. */
const expireKeys: Workload = async ({ client, value }) => {
  const { putFor } = client;
  if (putFor === null) return null;
  const due = performance.now() + dueInMs;
  let next = 0;
  const fill = async (): Promise<void> => {
    while (next < expiringKeys && performance.now() < due - shortTtlMs) {
      const first = next;
      next += keysPerWrite;
      const keys = Array.from({ length: keysPerWrite }, (_, n) => `due${first + n}`);
      await putFor(keys, value, Math.ceil(due - performance.now()));
    }
  };
  await Promise.all(Array.from({ length: 8 }, fill));
  // Skip the measurement if the machine was too slow to write all keys in time.
  if (next < expiringKeys) return null;
  await new Promise((resolve) => setTimeout(resolve, due - performance.now()));
  return measureExpiryDelay(client, ["due", "duf"], due);
};

// --- locks

const lockAndUnlock = ({ client }: WorkloadContext): Operation => {
  return () => client.lockAndUnlock("lock");
};

const lockAndUnlockOwn = ({ client }: WorkloadContext): Operation => {
  return (n) => client.lockAndUnlock(`lock${n}`);
};

// --- watches

const putsPerSecond = 1_000;
const prefix = "watched/";
const keyCount = 1_000;

/** Measures the latency from a put to its delivery to each of `watchers` watchers. */
function watchedPuts(watchers: number): Workload {
  return async ({ store, address, client, value, times }) => {
    const workerData: WatcherData = { store, address, watchers, prefix };
    const worker = new Worker(new URL("watcher.js", import.meta.url), {
      workerData,
      // With a larger young generation, socket buffers pile up until a full GC stalls the thread for many ms. The npm
      // script sets a large initial old generation for the same reason.
      resourceLimits: { maxYoungGenerationSizeMb: 3 },
    });
    await once(worker, "message");
    const fromMs = monotonicMs() + times.warmUpMs;
    let measured = 0;
    let failure: unknown = null;
    const putStamped = async (n: number): Promise<void> => {
      const nowMs = monotonicMs();
      if (nowMs >= fromMs) measured++;
      const sent = stamped(value, nowMs >= fromMs ? nowMs : 0);
      await client.put(`${prefix}${n % keyCount}`, sent).catch((error: unknown) => {
        failure = error;
      });
    };
    await openLoop(putStamped, putsPerSecond, times);
    if (failure !== null) throw new Error("put failed", { cause: failure });
    const delivery = once(worker, "message") as Promise<[DeliveryReport]>;
    worker.postMessage(measured * watchers, []);
    const [{ missing, p50, p99 }] = await delivery;
    if (missing > 0) throw new Error(`${missing} of ${measured * watchers} events are missing`);
    return { value: p50, unit: "ms", p99 };
  };
}

/** Workloads in report order. Concurrent variants run first, because they warm up the nodes much faster. */
export const workloads: Readonly<Record<string, Workload>> = {
  "put, 64 in flight": loop(64, put),
  "put, 256 in flight": loop(256, put),
  "put, 1 in flight": loop(1, put),
  "swap, 64 in flight": loop(64, swap),
  "swap, 256 in flight": loop(256, swap),
  "swap, 1 in flight": loop(1, swap),
  "put and delete, 64 in flight": loop(64, putAndDelete),
  "swap one key, 16 in flight": loop(16, swapHotKey),
  "update one key, 16 in flight": loop(16, updateHotKey),
  "add to one key, 16 in flight": loop(16, addToHotKey),
  "list 10 keys, 16 in flight": loop(16, list(10)),
  "list 1,000 keys, 1 in flight": loop(1, list(1_000)),
  "list 10,000 keys, 1 in flight": loop(1, list(10_000)),
  "get, during scans of 10,000 keys": getsDuringScans,
  "count 10,000 keys, 16 in flight": loop(16, countAll),
  "100 watchers, 1,000 puts/s: event latency": watchedPuts(100),
  "1,000 watchers, 1,000 puts/s: event latency": watchedPuts(1_000),
  "renew a lease, 64 in flight": keepOneAlive,
  "renew 64 leases per batch: leases": keepAllAlive,
  "10,000 leases of 5 s: max expiry delay": expireLeases,
  "100,000 keys due together: max expiry delay": expireKeys,
  "lock and unlock, 64 callers of different locks": loop(64, lockAndUnlockOwn),
  "lock and unlock, 1 in flight": loop(1, lockAndUnlock),
  "lock and unlock, 16 callers of one lock": loop(16, lockAndUnlock),
};

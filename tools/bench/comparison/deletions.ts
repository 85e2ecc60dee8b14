/** The cost of deleting keys, and of reading past revisions, on one node. */

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import type { Clerk } from "mprpc-raft/clerk";
import { runAll } from "../support/load.js";
import type { Sample } from "../support/results.js";
import { load, type Store } from "./checkout.js";

const keysPerTransaction = 4_000;
const pollMs = 20;
const getManyDurationMs = 1_500;
const prefix = "data/";

/** The multiplier scatters consecutive keys. */
const getKey = (n: number): string => prefix + (Math.imul(n, 2_654_435_761) >>> 0).toString(16);

/** Returns the time that it took. */
async function fill(clerk: Clerk, count: number, getTtlMs?: () => number): Promise<number> {
  const began = performance.now();
  for (let at = 0; at < count; at += keysPerTransaction) {
    const steps = clerk.transaction();
    const options = getTtlMs === undefined ? {} : { ttlMs: Math.ceil(getTtlMs()) };
    for (let n = at; n < Math.min(count, at + keysPerTransaction); n++)
      steps.put(getKey(n), "v", options);
    await steps.commit();
  }
  return performance.now() - began;
}

/** Repeats `poll` until `work` is done, and once more after that. */
async function pollDuring(work: Promise<unknown>, poll: () => Promise<unknown>): Promise<void> {
  let isDone = false;
  const repeat = async (): Promise<void> => {
    for (let isLast = false; !isLast; await sleep(pollMs)) {
      isLast = isDone;
      await poll();
    }
  };
  await Promise.all([work.finally(() => (isDone = true)), repeat()]);
}

/** Writes `count` keys, and returns a function that resolves when they are gone. */
type Deletion = (clerk: Clerk, count: number) => Promise<() => Promise<unknown>>;

export const deleteEach: Deletion = async (clerk, count) => {
  await fill(clerk, count);
  return () => runAll(count, (n) => clerk.delete(getKey(n)), 256);
};

export const deleteRange: Deletion = async (clerk, count) => {
  await fill(clerk, count);
  return () => clerk.deleteRange({ prefix });
};

/** Estimates a TTL that outlasts the load of `count` keys, from the load of a tenth of them. */
async function estimateTtlMs(clerk: Clerk, count: number): Promise<number> {
  return 1_500 + 12 * (await fill(clerk, Math.ceil(count / 10), () => 3_600_000));
}

const sleepUntil = (atMs: number): Promise<void> => sleep(Math.max(0, atMs - performance.now()));

/** Resolves shortly before the first deadline, so that the measurement includes little idle time. */
async function approachExpiry(clerk: Clerk, firstMs: number, lastMs: number): ReturnType<Deletion> {
  await sleepUntil(firstMs - 500);
  return async () => {
    await sleepUntil(lastMs + 100);
    while ((await clerk.count({ prefix })) > 0) await sleep(100);
  };
}

/** The keys are loaded at full speed with one TTL. */
export const expireInOrder: Deletion = async (clerk, count) => {
  const ttlMs = await estimateTtlMs(clerk, count);
  const firstMs = performance.now() + ttlMs;
  const loadMs = await fill(clerk, count, () => ttlMs);
  return approachExpiry(clerk, firstMs, firstMs + loadMs);
};

/** All keys have the same deadline. */
export const expireTogether: Deletion = async (clerk, count) => {
  const ttlMs = await estimateTtlMs(clerk, count);
  const dueMs = performance.now() + ttlMs;
  await fill(clerk, count, () => Math.max(1, dueMs - performance.now()));
  return approachExpiry(clerk, dueMs, dueMs);
};

/** @param readsPast Whether another client keeps reading a key at the revision before the deletion. */
export async function measureDeletion(
  store: Store,
  deletion: Deletion,
  count: number,
  readsPast: boolean,
): Promise<Sample> {
  const [{ clerk }, writer, reader] = [store, store.connect(), store.connect()];
  // Warm up the JIT compiler.
  await fill(clerk, Math.ceil(count / 10));
  await clerk.deleteRange({ prefix });
  const remove = await deletion(clerk, count);
  const { revision } = await writer.put("probe", "");
  const readPast = async (): Promise<void> =>
    assert.equal(await reader.get(getKey(0), { revision }), "v");
  let longestMs = 0;
  const probe = async (): Promise<void> => {
    const began = performance.now();
    await writer.put("probe", "");
    longestMs = Math.max(longestMs, performance.now() - began);
  };
  const cpuMs = await store.measureCpuMs(async () => {
    assert(await reader.has(getKey(0)), "keys expired before the measurement; use an idle machine");
    await pollDuring(readsPast ? pollDuring(remove(), readPast) : remove(), probe);
  });
  assert.equal(await clerk.count({ prefix }), 0);
  return { "server CPU µs per key": (1_000 * cpuMs) / count, "longest put, ms": longestMs };
}

/** A large `getMany` reads its later pages at a past revision, after which a queue has deleted keys. */
export async function measureGetMany(store: Store, count: number): Promise<Sample> {
  const { clerk } = store;
  const keys = Array.from({ length: count }, (_, n) => getKey(n));
  await fill(clerk, count);
  await clerk.getMany(keys);
  const queue = new (load(store.checkout, "recipes").Queue)(store.connect(), "busy");
  let handled = 0;
  const task = queue.work(() => void handled++, { concurrency: 64 });
  const read = async (): Promise<number> => {
    await sleep(300);
    // Without an index of deletions, the read can take minutes.
    const timeoutMs = 2_000 + Math.ceil(count / 10);
    const began = performance.now();
    let calls = 0;
    for (; performance.now() < began + getManyDurationMs; calls++)
      assert(!(await clerk.getMany(keys, { timeoutMs })).includes(undefined));
    return (1_000 * (performance.now() - began)) / (calls * count);
  };
  const reading = read();
  try {
    await pollDuring(reading, () => runAll(64, () => queue.enqueue("job"), 64));
  } finally {
    await task.stop();
  }
  assert(handled > 0, "the queue was idle");
  return { "µs per key": await reading };
}

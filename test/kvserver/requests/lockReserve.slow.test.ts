import { beforeEach, expect, test } from "vitest";
import type { Clerk } from "../../../clerk/index.js";
import type { TestCluster } from "../../../embed/testing/index.js";
import { eventually } from "../../support/eventually.js";
import { startNodes } from "../../support/fixtures.js";

const full = { code: "STORE_FULL" };
const longLived = { ttlMs: 3_600_000 };
let cluster: TestCluster;
/** This Clerk has not opened a session by the time the store is full. */
let job: Clerk;

beforeEach(async () => {
  cluster = await startNodes(1, { maxDataBytes: 10_000 });
  await cluster.clerk().put("cache/large", new Uint8Array(500_000));
  job = cluster.clerk();
});

test("a cleanup job acquires its lock on a full store and frees space", async () => {
  const lock = await job.lock("cleanup", longLived);
  expect(await job.tryLock("cleanup")).toBeUndefined();
  const next = job.lock("cleanup", longLived);
  await eventually(
    "the job to queue for the lock",
    async () => (await job.count({ prefix: ".mprpc/locks/" })) === 2,
  );
  await lock.release();
  const held = await next;
  await expect(job.put("a", "1")).rejects.toMatchObject(full);
  const { ok } = await job.transaction().holding(held).deleteRange({ prefix: "cache/" }).commit();
  expect(ok).toBe(true);
  await job.put("a", "1");
});

test("semaphores, elections and leases work on a full store, but add no other data", async () => {
  for (let i = 0; i < 2; i++) await job.lock("pool", { ...longLived, permits: 2 });
  await job.election("workers").campaign("me", longLived);
  expect(await job.election("workers").leader()).toBe("me");
  const lease = await job.lease(longLived);
  await expect(job.put("a", "1", { lease })).rejects.toMatchObject(full);
  await expect(job.election("large").campaign("x".repeat(2_048))).rejects.toMatchObject(full);
});

test("the reserve is bounded even for concurrent requests, and a release frees its share", async () => {
  const locking = Array.from({ length: 1_030 }, (_, i) => job.lock(`${i}`, longLived));
  const results = await Promise.allSettled(locking);
  const locks = results.flatMap((result) => (result.status === "fulfilled" ? [result.value] : []));
  expect(locks).toHaveLength(1_024);
  await expect(job.lock("more")).rejects.toMatchObject(full);
  // Rewriting an admitted item, as a retry does, needs no capacity.
  const { key, value, lease } = (await job.getEntry(locks[0]!.key))!;
  await job.put(key, value, { lease });
  await locks[0]!.release();
  await job.lock("more");
});

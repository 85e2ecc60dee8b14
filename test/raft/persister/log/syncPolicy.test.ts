import { expect, test } from "vitest";
import { AdaptiveSync, syncRetryBatches } from "../../../../raft/persister/log/syncPolicy.js";

/** Feeds identical batches, and returns how many were synced on the event loop. */
function feed(policy: AdaptiveSync, batches: number, entries: number, ms: number): number {
  let waited = 0;
  for (let i = 0; i < batches; i++) {
    if (policy.shouldSyncInline(entries, entries * 300, false)) waited++;
    policy.observe(entries, ms);
  }
  return waited;
}

test("blocks for small batches on a fast disk", () => {
  expect(feed(new AdaptiveSync(), 1000, 1, 0.2)).toBe(1000);
});

test("stops blocking for large batches, and resumes when they become small", () => {
  const policy = new AdaptiveSync();
  expect(feed(policy, 1000, 100, 0.2)).toBe(0);
  expect(feed(policy, 1000, 1, 0.2)).toBeGreaterThan(900);
});

test("does not block for one large batch among small ones", () => {
  const policy = new AdaptiveSync();
  feed(policy, 100, 1, 0.2);
  expect(policy.shouldSyncInline(1, 1 << 20, false)).toBe(false);
  expect(policy.shouldSyncInline(1000, 3000, false)).toBe(false);
  expect(policy.shouldSyncInline(1, 300, false)).toBe(true);
});

test("stops blocking while the disk is busy, and resumes afterwards", () => {
  const policy = new AdaptiveSync();
  feed(policy, 100, 1, 0.2);
  for (let i = 0; i < 100; i++) {
    expect(policy.shouldSyncInline(1, 300, true)).toBe(false);
    policy.observe(1, 50);
  }
  expect(feed(policy, 100, 1, 0.2)).toBe(100);
});

test("periodically probes a slow disk with a blocking fsync", () => {
  const policy = new AdaptiveSync();
  const rounds = 10;
  const waited = feed(policy, rounds * syncRetryBatches, 1, 5);
  expect(waited).toBeGreaterThanOrEqual(rounds);
  expect(waited).toBeLessThan(rounds * 5);
  feed(policy, syncRetryBatches, 1, 0.2);
  expect(feed(policy, 100, 1, 0.2)).toBe(100);
});

test("blocks the event loop only once on a disk whose syncs take seconds", () => {
  const policy = new AdaptiveSync();
  expect(feed(policy, 3 * syncRetryBatches, 1, 1_000)).toBe(1);
  feed(policy, syncRetryBatches, 1, 0.2);
  expect(feed(policy, 100, 1, 0.2)).toBe(100);
});

test("keeps blocking after a single stall", () => {
  const policy = new AdaptiveSync();
  feed(policy, 100, 1, 0.3);
  feed(policy, 1, 1, 50);
  expect(feed(policy, 100, 1, 0.3)).toBe(100);
});

import { expect, test } from "vitest";
import { storageTuningDefaults } from "../../../../config/options.js";
import { AdaptiveSync } from "../../../../raft/persister/log/syncPolicy.js";

const { syncRetryBatches } = storageTuningDefaults;

/** Runs equal batches; returns how many of them the event loop waited for. */
function feed(policy: AdaptiveSync, batches: number, entries: number, ms: number): number {
  let waited = 0;
  for (let i = 0; i < batches; i++) {
    if (policy.waits(entries, entries * 300, false)) waited++;
    policy.observe(entries, ms);
  }
  return waited;
}

test("waits with small batches and a fast disk", () => {
  expect(feed(new AdaptiveSync(storageTuningDefaults), 1000, 1, 0.2)).toBe(1000);
});

test("does not wait with large batches, and waits again when they become small", () => {
  const policy = new AdaptiveSync(storageTuningDefaults);
  expect(feed(policy, 1000, 100, 0.2)).toBe(0);
  expect(feed(policy, 1000, 1, 0.2)).toBeGreaterThan(900);
});

test("does not wait for one large batch among small ones", () => {
  const policy = new AdaptiveSync(storageTuningDefaults);
  feed(policy, 100, 1, 0.2);
  expect(policy.waits(1, 1 << 20, false)).toBe(false);
  expect(policy.waits(1000, 3000, false)).toBe(false);
  expect(policy.waits(1, 300, false)).toBe(true);
});

test("does not wait while the disk is busy, and waits again afterwards", () => {
  const policy = new AdaptiveSync(storageTuningDefaults);
  feed(policy, 100, 1, 0.2);
  for (let i = 0; i < 100; i++) {
    expect(policy.waits(1, 300, true)).toBe(false);
    policy.observe(1, 50);
  }
  expect(feed(policy, 100, 1, 0.2)).toBe(100);
});

test("tries to wait for a slow disk now and then", () => {
  const policy = new AdaptiveSync(storageTuningDefaults);
  const rounds = 10;
  const waited = feed(policy, rounds * syncRetryBatches, 1, 5);
  expect(waited).toBeGreaterThanOrEqual(rounds);
  expect(waited).toBeLessThan(rounds * 5);
  feed(policy, syncRetryBatches, 1, 0.2);
  expect(feed(policy, 100, 1, 0.2)).toBe(100);
});

test("blocks the event loop only once on a disk whose syncs take seconds", () => {
  const policy = new AdaptiveSync(storageTuningDefaults);
  expect(feed(policy, 3 * syncRetryBatches, 1, 1_000)).toBe(1);
  feed(policy, syncRetryBatches, 1, 0.2);
  expect(feed(policy, 100, 1, 0.2)).toBe(100);
});

test("still waits after a single stall", () => {
  const policy = new AdaptiveSync(storageTuningDefaults);
  feed(policy, 100, 1, 0.3);
  feed(policy, 1, 1, 50);
  expect(feed(policy, 100, 1, 0.3)).toBe(100);
});

import { expect, test, vi } from "vitest";
import { KiB, MiB } from "../../../lib/bytes.js";
import { unlimitedHistoryMs } from "../../../proto/limits.js";
import { runScenario, waitForLeader } from "../labs/kv/helpers.js";

const maxAgeMs = 16_000;
const options = {
  clients: 1,
  snapshotLogBytes: 1_000,
  kv: { defaultHistoryMs: maxAgeMs, extendedHistoryMs: maxAgeMs },
};

test("revisions expire after their retention time and never earlier, whatever happens to the leader", async () => {
  await runScenario(1, options, async (cluster, [clerk]) => {
    /** When each revision was replaced, at the earliest. */
    const replacedMs: number[] = [];
    for (let round = 0; round < 80; round++) {
      replacedMs[cluster.leader?.data.revision ?? 1] ??= cluster.clock.now;
      await clerk!.put("key", `${round}`);
      await cluster.sleep(500);
      const { floor } = cluster.leader!.data;
      expect(replacedMs[floor - 1] ?? -Infinity).toBeLessThan(cluster.clock.now - maxAgeMs * 0.95);
      if (round !== 40) continue;
      expect(floor).toBeGreaterThan(1);
      const leader = cluster.leader!;
      leader.crash();
      await clerk!.put("key", "under another leader");
      leader.start();
    }
    await cluster.sleep(maxAgeMs * 1.5);
    for (const { data } of cluster.nodes) expect(data.floor).toBe(data.revision);
    const { lastIndex } = cluster.leader!.core!.log;
    await cluster.sleep(maxAgeMs * 1.5);
    expect(cluster.leader!.core!.log.lastIndex).toBe(lastIndex);
  });
});

test("the memory of expired revisions is freed without further writes", async () => {
  await runScenario(1, { ...options, nodes: 1, snapshotLogBytes: -1 }, async (cluster, [clerk]) => {
    await clerk!.put("key", "v".repeat(20 * KiB));
    for (let i = 0; i < 100; i++) await clerk!.put("key", "v".repeat(20 * KiB));
    const { data } = cluster.leader!;
    const { memoryBytes } = data;
    await cluster.sleep(maxAgeMs * 1.5);
    expect(data.memoryBytes).toBeLessThan(memoryBytes - MiB);
  });
});

const minuteMs = 60_000;
const unlimited = {
  clients: 1,
  nodes: 1,
  maxMs: 15 * minuteMs,
  segmentBytes: 4 * MiB,
  kv: { defaultHistoryMs: unlimitedHistoryMs, defaultHistoryBytes: 1024 * MiB },
};
const largeValue = "v".repeat(MiB);

const byDefault = { ...unlimited, maxMs: 90 * minuteMs, kv: { defaultHistoryBytes: 1024 * MiB } };

test.for([
  ["without an age limit", unlimited],
  ["by default", byDefault],
] as const)("%s, revisions older than five minutes are limited to 64 MiB", async ([, scenario]) => {
  await runScenario(1, scenario, async (cluster, [clerk]) => {
    const { data } = await waitForLeader(cluster);
    for (let i = 0; i <= 80; i++) await clerk!.put("key", largeValue);
    await cluster.sleep(4.5 * minuteMs);
    for (let i = 0; i < 20; i++) await clerk!.put("key", largeValue);
    expect(data.floor).toBe(1);
    await cluster.sleep(minuteMs);
    expect(data.historyBytes).toBeGreaterThan((20 + 56) * MiB);
    expect(data.historyBytes).toBeLessThan((20 + 64) * MiB);
    await cluster.sleep(5 * minuteMs);
    expect(data.historyBytes).toBeGreaterThan(56 * MiB);
    expect(data.historyBytes).toBeLessThan(64 * MiB);
    const { lastIndex } = cluster.leader!.core!.log;
    await cluster.sleep(minuteMs);
    expect(cluster.leader!.core!.log.lastIndex).toBe(lastIndex);
  });
});

test("more than 64 MiB of old revisions remain if the data is as large", async () => {
  await runScenario(1, unlimited, async (cluster, [clerk]) => {
    const { data } = await waitForLeader(cluster);
    for (let i = 0; i < 140; i++) await clerk!.put(`key${i % 72}`, largeValue);
    await cluster.sleep(6 * minuteMs);
    expect(data.historyBytes).toBeGreaterThan(68 * MiB);
  });
});

test("by default, a revision stays readable for an hour, also across a restart", async () => {
  await runScenario(1, { ...byDefault, snapshotLogBytes: 1 }, async (cluster, [clerk]) => {
    await clerk!.put("key", "first");
    await clerk!.put("key", "second");
    await cluster.sleep(10 * minuteMs);
    const node = cluster.leader!;
    node.crash();
    node.start();
    await waitForLeader(cluster);
    await cluster.sleep(49 * minuteMs);
    expect(node.data.floor).toBe(1);
    await cluster.sleep(20 * minuteMs);
    expect(node.data.floor).toBe(node.data.revision);
  });
});

test("a new leader keeps the revisions that are older than five minutes", async () => {
  await runScenario(1, { ...byDefault, nodes: 3 }, async (cluster, [clerk]) => {
    await clerk!.put("key", "first");
    await clerk!.put("key", "second");
    await cluster.sleep(6 * minuteMs);
    const leader = cluster.leader!;
    leader.crash();
    await clerk!.put("key", "under another leader");
    leader.start();
    await cluster.sleep(minuteMs);
    for (const { data } of cluster.nodes) expect(data.floor).toBe(1);
  });
});

test("old revisions give way to data that fills the quota", async () => {
  const kv = { ...byDefault.kv, maxDataBytes: 24 * MiB };
  await runScenario(1, { ...byDefault, kv }, async (cluster, [clerk]) => {
    const { data } = await waitForLeader(cluster);
    for (let i = 0; i < 20; i++) await clerk!.put("key0", largeValue);
    await cluster.sleep(6 * minuteMs);
    expect(data.historyBytes).toBeGreaterThan(19 * MiB);
    for (let i = 1; i < 23; i++) await clerk!.put(`key${i}`, largeValue);
    await cluster.sleep(2_000);
    expect(data.has(Buffer.from("key22"))).toBe(true);
    expect(data.historyBytes).toBeLessThan(5 * MiB);
  });
});

test("old revisions are compacted when the store's address space is nearly full", async () => {
  await runScenario(1, byDefault, async (cluster, [clerk]) => {
    const { data } = await waitForLeader(cluster);
    await clerk!.put("key", "first");
    await clerk!.put("key", "second");
    await cluster.sleep(6 * minuteMs);
    expect(data.floor).toBe(1);
    vi.spyOn(data, "isNearlyFull", "get").mockReturnValue(true);
    await cluster.sleep(2_000);
    expect(data.floor).toBe(data.revision);
  });
});

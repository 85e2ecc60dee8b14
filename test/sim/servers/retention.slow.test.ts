import { expect, test } from "vitest";
import { KiB, MiB } from "../../../lib/bytes.js";
import { unlimitedHistoryMs } from "../../../proto/limits.js";
import { runScenario, waitForLeader } from "../labs/kv/helpers.js";

const maxAgeMs = 16_000;
const options = { clients: 1, snapshotLogBytes: 1_000, kv: { defaultHistoryMs: maxAgeMs } };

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

test("without an age limit, revisions older than five minutes are limited to 64 MiB", async () => {
  await runScenario(1, unlimited, async (cluster, [clerk]) => {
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

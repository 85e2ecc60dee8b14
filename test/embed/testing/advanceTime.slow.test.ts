import { afterAll, beforeAll, expect, it } from "vitest";
import { Clerk } from "../../../clerk/index.js";
import { getLogTime } from "../../../cluster/commandHead.js";
import { startTestCluster, type TestCluster } from "../../../embed/testing/index.js";

const hourMs = 3_600_000;
const weekMs = 7 * 24 * hourMs;

let cluster: TestCluster;
let clerk: Clerk;
beforeAll(async () => {
  cluster = await startTestCluster();
  clerk = cluster.clerk();
});
afterAll(() => cluster.close());

it("expires exactly the keys that are due, however many, and adds up concurrent calls", async () => {
  const store = clerk.namespace("due/");
  await store.put("later", "", { ttlMs: 3 * hourMs });
  // More deadlines than one log entry expires.
  for (let batch = 0; batch < 3; batch++) {
    const steps = store.transaction();
    for (let key = 0; key < 800; key++)
      steps.put(`${batch}/${key}`, "", { ttlMs: 2 * hourMs - key });
    await steps.commit();
  }
  await Promise.all([cluster.advanceTime(hourMs), cluster.advanceTime(hourMs)]);
  expect(await store.count()).toBe(1);
  expect((await store.getEntry("later"))!.ttlMs).toBeLessThanOrEqual(hourMs);
});

it("keeps the locks of the cluster's Clerks, and expires those of other clients", async () => {
  await using other = new Clerk(cluster.nodes);
  const lost = await other.lock("theirs", { ttlMs: hourMs });
  await clerk.withLock("ours", async (lock) => {
    await cluster.advanceTime(weekMs);
    expect((await clerk.transaction().holding(lock).put("x", "1").commit()).ok).toBe(true);
    expect((await other.transaction().holding(lost).put("x", "2").commit()).ok).toBe(false);
  });
});

it("survives a leader change, as does a write that is lost on the old leader", async () => {
  await clerk.put("fortnight", "", { ttlMs: 2 * weekMs });
  await cluster.advanceTime(weekMs);
  cluster.cutOff(await cluster.leader());
  await clerk.put("x", "3");
  cluster.reconnect();
  expect((await clerk.getEntry("fortnight"))!.ttlMs).toBeLessThanOrEqual(weekMs);
});

it("advances once if the leader is partitioned in the middle", async () => {
  await clerk.put("one", "", { ttlMs: hourMs });
  await clerk.put("two", "", { ttlMs: 2 * hourMs });
  const leader = await cluster.leader();
  const { raft } = cluster["slots"][leader]!;
  const start = raft.start.bind(raft);
  let isCut = false;
  raft.start = (command) => {
    if (getLogTime(command) >= cluster["slots"][leader]!.server.machine.logTimeMs + hourMs / 2) {
      isCut = true;
      cluster.cutOff(leader);
    }
    return start(command);
  };
  await cluster.advanceTime(hourMs);
  raft.start = start;
  cluster.reconnect();
  expect(isCut).toBe(true);
  expect(await clerk.getMany(["one", "two"])).toEqual([undefined, ""]);
});

it.each([-1, 0.5, NaN, 2 ** 53])("rejects %d ms", async (ms) => {
  await expect(cluster.advanceTime(ms)).rejects.toThrow(RangeError);
});

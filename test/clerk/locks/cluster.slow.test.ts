import { beforeEach, describe, expect, it } from "vitest";
import type { Clerk } from "../../../clerk/index.js";
import type { TestCluster } from "../../../embed/testing/index.js";
import { eventually } from "../../support/eventually.js";
import { startNodes } from "../../support/fixtures.js";

let cluster: TestCluster;
beforeEach(async () => {
  const settings = { minElectionTimeoutMs: 100, maxElectionTimeoutMs: 200 };
  cluster = await startNodes(3, settings);
});

/** Repeatedly increments "count" with a read-modify-write that is protected only by the lock. */
async function count(clerk: Clerk, work: { done: number; isOver: boolean }): Promise<void> {
  while (!work.isOver) {
    const lock = await clerk.lock("count");
    const before = Number((await clerk.get("count")) ?? 0);
    const put = clerk
      .transaction()
      .holding(lock)
      .put("count", `${before + 1}`);
    if ((await put.commit()).ok) work.done++;
    await lock.release();
  }
}

describe("locks on a real cluster", () => {
  it("provide mutual exclusion while leaders are stopped and partitioned", async () => {
    const clerks = Array.from({ length: 6 }, () => cluster.clerk());
    const work = { done: 0, isOver: false };
    const counting = Promise.all(clerks.map((clerk) => count(clerk, work)));
    const progress = async (): Promise<void> => {
      const goal = work.done + clerks.length;
      await eventually("more increments", async () => work.done >= goal);
    };
    for (const fault of ["stop", "cut off", "stop"]) {
      await progress();
      const leader = await cluster.leader();
      if (fault === "stop") await cluster.stop(leader);
      else cluster.cutOff(leader);
      await eventually("another leader", async () => (await cluster.leader()) !== leader);
      if (fault === "stop") await cluster.start(leader);
      else cluster.reconnect();
    }
    await progress();
    work.isOver = true;
    await counting;
    expect(await clerks[0]!.get("count")).toBe(`${work.done}`);
    expect(await clerks[0]!.count({ prefix: ".mprpc/locks/" })).toBe(0);
  });

  it("stay held during an election, and wake waiters on any node", async () => {
    const [holder, waiting] = [cluster.clerk(), cluster.clerk()];
    const lock = await holder.lock("x");
    const next = waiting.lock("x");
    await eventually(
      "a waiter",
      async () => (await holder.count({ prefix: ".mprpc/locks/" })) === 2,
    );
    const leader = await cluster.leader();
    await cluster.stop(leader);
    expect(await holder.transaction().holding(lock).put("y", "1").commit()).toMatchObject({
      ok: true,
    });
    expect(lock.signal.aborted).toBe(false);
    await lock.release();
    expect((await next).token).toBeGreaterThan(lock.token);
  });
});

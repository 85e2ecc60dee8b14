/** Contended and long-running calls on three members whose leader crashes. */

import { beforeEach, expect, test } from "vitest";
import type { Clerk, ClerkError } from "../../../clerk/index.js";
import { eventually } from "../../support/eventually.js";
import { startNodes } from "../../support/fixtures.js";
import type { InProcessCluster } from "../../support/inProcessCluster.js";
import { Prng } from "../../support/prng.js";
import { Transfers } from "../transact/transfers.js";

let cluster: InProcessCluster;
beforeEach(async () => void (cluster = await startNodes(3)));

async function crashLeader(): Promise<void> {
  const leader = await cluster.leader();
  await cluster.crash(leader);
  await eventually("another leader", async () => (await cluster.leader()) !== leader);
}

/** Runs 24 callers on three Clerks, until 100 calls have succeeded both before and after a crash. Every fifth is canceled. */
async function rush(call: (clerk: Clerk, signal: AbortSignal, id: number) => Promise<boolean>) {
  const clerks = [cluster.clerk(), cluster.clerk(), cluster.clerk()];
  const state = { calls: 0, successes: 0, isOver: false };
  const errors = new Map<number, ClerkError>();
  const callers = Array.from({ length: 24 }, async (_, caller) => {
    while (!state.isOver) {
      const id = state.calls++;
      const signal = id % 5 === 0 ? AbortSignal.timeout(id % 7) : new AbortController().signal;
      await call(clerks[caller % 3]!, signal, id).then(
        (hasSucceeded) => (state.successes += Number(hasSucceeded)),
        (error: ClerkError) => errors.set(id, error),
      );
    }
  });
  const progress = (goal = state.successes + 100) =>
    eventually("more successes", async () => state.successes >= goal);
  await progress();
  await crashLeader();
  await progress();
  state.isOver = true;
  await Promise.all(callers);
  expect(new Set(Array.from(errors.values(), ({ code }) => code))).toEqual(new Set(["CANCELLED"]));
  return { calls: state.calls, errors };
}

test("tryLock never exceeds its permits, and leaves no key behind", async () => {
  let [holders, most] = [0, 0];
  await rush(async (clerk, signal) => {
    // No key can expire during the test.
    const lock = await clerk.tryLock("x", { permits: 5, ttlMs: 3_600_000, signal });
    if (lock === undefined) return false;
    most = Math.max(most, ++holders);
    await clerk.get("work");
    holders--;
    await lock.release();
    return true;
  });
  expect(most).toBeLessThanOrEqual(5);
  const clerk = cluster.clerk();
  await eventually("all keys to go", async () => !(await clerk.count({ prefix: ".mprpc/locks/" })));
});

test("updates with signals take effect as they report", async () => {
  const { calls, errors } = await rush(async (clerk, signal, id) => {
    await clerk.json<number[]>("").update("ids", (ids = []) => [...ids, id], { signal });
    return true;
  });
  const stored = (await cluster.clerk().json<number[]>("").get("ids"))!;
  const expected = Array.from({ length: calls }, (_, id) => id).filter(
    (id) => !errors.has(id) || (errors.get(id)!.mayHaveHappened && stored.includes(id)),
  );
  expect(stored.toSorted((a, b) => a - b)).toEqual(expected);
});

test("transfers between accounts are strictly serializable", async () => {
  const transfers = new Transfers(new Prng(1).float);
  const clerks = [cluster.clerk(), cluster.clerk(), cluster.clerk()];
  const state = { successes: 0, isOver: false };
  const callers = Array.from({ length: 24 }, async (_, caller) => {
    for (let turn = 0; !state.isOver; turn++) {
      const signal = turn % 5 === 0 ? AbortSignal.timeout(caller % 7) : undefined;
      if (await transfers.run(clerks[caller % 3]!, { signal })) state.successes++;
    }
  });
  await eventually("transfers before the crash", async () => state.successes >= 100);
  await crashLeader();
  const goal = state.successes + 100;
  await eventually("transfers after the crash", async () => state.successes >= goal);
  state.isOver = true;
  await Promise.all(callers);
  await expect(transfers.check(cluster.clerk())).resolves.toBeUndefined();
});

test("a loop that rewrites its values outlasts the history", async () => {
  const clerk = cluster.clerk();
  const docs = clerk.namespace("doc/");
  const keys = Array.from({ length: 100 }, (_, at) => `${100 + at}`);
  await Promise.all(keys.map((key) => docs.put(key, "x".repeat(50_000))));
  await clerk.setRetention({ maxBytes: 1_000 });
  const { revision } = await clerk.put("other", "");
  const seen: string[] = [];
  for await (const { key, value } of docs.list()) {
    await docs.transaction().put(key, `${value}!`).put(`${key}/copy`, "").commit();
    if (seen.push(key) !== 30) continue;
    await eventually("a compaction", () =>
      clerk.get("other", { revision }).then(() => false, Boolean),
    );
    await crashLeader();
  }
  expect(seen).toEqual(keys);
});

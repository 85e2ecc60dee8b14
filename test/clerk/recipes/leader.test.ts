import { once } from "node:events";
import { expect, test } from "vitest";
import { whileLeader, type Leader } from "../../../clerk/recipes/index.js";
import { eventually } from "../../support/eventually.js";
import { collectGarbage } from "../../support/memory.js";
import { collectErrors, connectFragile, fillStore, smallQuota, startCluster } from "./support.js";

test("a leader that is cut off is aborted before the next starts, is fenced, and campaigns again", async () => {
  const cluster = await startCluster();
  const [fragile, clerk] = [await connectFragile(cluster), cluster.clerk()];
  const terms: { who: string; leader: Leader; wasAlone: boolean }[] = [];
  const work = (who: string) => (leader: Leader) =>
    terms.push({ who, leader, wasAlone: terms.every((it) => it.leader.signal.aborted) });
  const waitFor = (who: string) => eventually(who, async () => terms.at(-1)?.who === who);
  whileLeader(fragile.clerk, "job", work("first"), { ttlMs: 1_000, onError() {} });
  await waitFor("first");
  const second = whileLeader(clerk, "job", work("second"));
  fragile.cut();
  await waitFor("second");
  expect((await clerk.transaction().holding(terms[0]!.leader).put("x", "").commit()).ok).toBe(
    false,
  );
  fragile.heal();
  await second.stop();
  await waitFor("first");
  expect(terms.filter(({ wasAlone }) => !wasAlone)).toEqual([]);
  expect(terms.at(-1)!.leader.token).toBeGreaterThan(terms[1]!.leader.token);
});

test("a leader starts in a full store, and is fenced if it ignores a stop", async () => {
  const clerk = (await startCluster(smallQuota)).clerk();
  await fillStore(clerk);
  const { errors, onError } = collectErrors();
  const terms: Leader[] = [];
  const hang = (leader: Leader) => new Promise(() => terms.push(leader));
  const task = whileLeader(clerk, "job", hang, { onError, stopTimeoutMs: 10 });
  await eventually("the start", async () => terms.length > 0);
  await task.stop();
  expect(errors).toEqual([expect.stringContaining("still running 10 ms after the stop")]);
  expect((await clerk.transaction().holding(terms[0]!).delete("x").commit()).ok).toBe(false);
});

test("a leader that hangs reports the loss of its leadership", async () => {
  const { clerk, cut } = await connectFragile(await startCluster());
  const error = await new Promise<Error>((onError) => {
    whileLeader(clerk, "job", () => new Promise(cut), { onError, ttlMs: 1_000, stopTimeoutMs: 0 });
  });
  expect(error.cause).toMatchObject({ code: "LEASE_EXPIRED" });
});

test("errors don't end the loop, but closing the Clerk does, silently", async () => {
  const clerk = (await startCluster()).clerk();
  const { errors, onError } = collectErrors();
  let calls = 0;
  const work = async ({ signal }: Leader): Promise<void> => {
    if (++calls < 3) throw new Error("not yet");
    await clerk.watch("x", { signal }).next();
  };
  const task = whileLeader(clerk, "job", work, { onError });
  await eventually("the third call", async () => calls === 3);
  await clerk.close();
  expect(task.signal.aborted).toBe(true);
  await task.stop();
  expect(errors).toEqual(Array(2).fill('leader "job": not yet'));
});

test("work that only waits for its signal survives garbage collection", async () => {
  const clerk = (await startCluster()).clerk();
  const events: string[] = [];
  whileLeader(clerk, "job", async ({ signal }) => {
    events.push("started");
    await once(signal, "abort");
    events.push("aborted");
  });
  await eventually("the start", async () => events.length > 0);
  await clerk.get("x");
  collectGarbage();
  await clerk.close();
  expect(events).toEqual(["started", "aborted"]);
});

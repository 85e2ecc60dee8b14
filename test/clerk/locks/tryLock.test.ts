/** Races for the permits of a semaphore. */

import { beforeEach, expect, test } from "vitest";
import { RpcStatus } from "../../../rpc/status.js";
import { FakeCluster } from "../fakeCluster.js";
import { getFailure } from "../harness.js";

let cluster: FakeCluster;
beforeEach(() => void (cluster = new FakeCluster()));

const countKeys = (): number => Object.keys(cluster.model.data).length;
const sleep = (ms: number) => new Promise<void>((resolve) => cluster.clock.setTimer(ms, resolve));

test.each([
  [20, 1],
  [50, 10],
  [100, 100],
])("of %i callers, exactly %i get a permit, within a few round trips", async (length, permits) => {
  const clients = [cluster.client(), cluster.client()];
  for (const client of clients) client.latencyMs = 10;
  const options = { permits, timeoutMs: 250 };
  const calls = Array.from({ length }, (_, at) => clients[at % 2]!.clerk.tryLock("x", options));
  expect((await cluster.wait(Promise.all(calls))).filter(Boolean)).toHaveLength(permits);
  expect(countKeys()).toBe(permits);
});

test("the writes of a burst depend on the permits of each lock, and not on the callers", async () => {
  const { clerk } = cluster.client();
  const tryLock = (at: number) => clerk.namespace(`${at % 2}/`).tryLock("x", { permits: 3 });
  for (let round = 0; round < 2; round++) {
    const { revision } = cluster.model.store;
    const calls = Array.from({ length: 200 }, (_, at) => tryLock(at));
    const locks = (await cluster.wait(Promise.all(calls))).filter((lock) => lock !== undefined);
    expect([locks.length, countKeys()]).toEqual([6, 6]);
    // One join too many is sent for each lock, because the first holder needs none. It then leaves again.
    expect(cluster.model.store.revision - revision).toBeLessThanOrEqual(10);
    await cluster.wait(Promise.all(locks.map((lock) => lock.release())));
  }
});

test("joins that have failed don't count against later callers", async () => {
  const { clerk, node } = cluster.client();
  await cluster.wait(clerk.lock("x", { permits: 2 }));
  const { onRequest } = node;
  for (let round = 0; round < 2; round++) {
    const controller = new AbortController();
    node.onRequest = (request) => {
      onRequest!(request);
      if (request.write?.compares.length === 0) controller.abort();
    };
    const result = clerk.tryLock("x", { permits: 2, signal: controller.signal });
    expect(await cluster.wait(getFailure(result))).toMatchObject({ code: "CANCELLED" });
    await cluster.clock.advance(100);
  }
  expect(await cluster.wait(clerk.tryLock("x", { permits: 2 }))).toBeDefined();
});

test("callers that arrive faster than one per round trip all get one of the free permits", async () => {
  const client = cluster.client();
  client.latencyMs = 10;
  const calls = Array.from({ length: 200 }, async (_, at) => {
    await sleep(5 * at);
    await (await client.clerk.tryLock("x", { permits: 100, timeoutMs: 500 }))!.release();
  });
  await cluster.wait(Promise.all(calls));
  expect(countKeys()).toBe(0);
});

test.each([1, 2])("a caller that finds all %i permits taken writes nothing", async (permits) => {
  const { clerk } = cluster.client();
  for (let at = 0; at < permits; at++) await cluster.wait(clerk.lock("x", { permits }));
  const { revision } = cluster.model.store;
  expect(await cluster.wait(clerk.tryLock("x", { permits }))).toBeUndefined();
  expect(cluster.model.store.revision).toBe(revision);
});

/**
 * Starts a `tryLock` that has seen the last of two permits free, and is about to join.
 * @param onJoin takes the place of the reply to that join, which has been executed.
 */
async function race(
  isLost: boolean,
  onJoin: (reply: { send(): void; lose(): void }) => void,
  options: { signal?: AbortSignal; timeoutMs?: number } = {},
) {
  const [other, client] = [cluster.client().clerk, cluster.client()];
  await cluster.wait(other.lock("x", { permits: 2 }));
  const { onRequest } = client.node;
  client.node.onRequest = (request) => {
    if (request.write?.compares.length !== 0) return onRequest!(request);
    client.node.onRequest = onRequest;
    void (isLost ? other.lock("x", { permits: 2 }) : Promise.resolve()).then(() =>
      onJoin({
        send: cluster.model.execute(request),
        lose: () => request.fail(RpcStatus.UNAVAILABLE, "connection reset", true),
      }),
    );
  };
  return { client, result: client.clerk.tryLock("x", { permits: 2, ...options }) };
}

function compact(): void {
  const { store } = cluster.model;
  store.put(Buffer.from("other"), Buffer.from(""));
  store.commit();
  store.delete(Buffer.from("other"));
  store.commit();
  store.compact(store.revision);
}

test.each([
  { isLost: true, isCompacted: false },
  { isLost: true, isCompacted: true },
  { isLost: false, isCompacted: false },
  { isLost: false, isCompacted: true },
])("a lost reply changes no outcome, and leaves no key: %j", async ({ isLost, isCompacted }) => {
  const { result } = await race(isLost, (reply) => {
    if (isCompacted) compact();
    reply.lose();
  });
  expect((await cluster.wait(result)) === undefined).toBe(isLost);
  expect(cluster.model.duplicates).toBe(1);
  expect(countKeys()).toBe(2);
});

test("a caller that is canceled while it joins leaves no key", async () => {
  const controller = new AbortController();
  const { result } = await race(true, () => controller.abort(), { signal: controller.signal });
  expect(await cluster.wait(getFailure(result))).toMatchObject({ code: "CANCELLED" });
  await cluster.clock.advance(100);
  expect(countKeys()).toBe(2);
});

test("a loser returns by its deadline during an outage, and leaves afterwards", async () => {
  const onJoin = (reply: { send(): void }): void => {
    client.cut();
    reply.send();
  };
  const { client, result } = await race(true, onJoin, { timeoutMs: 100 });
  const outcomes: unknown[] = [];
  void result.then((it) => outcomes.push(it));
  await cluster.clock.advance(110);
  expect([outcomes, countKeys()]).toEqual([[undefined], 3]);
  client.reconnect();
  await cluster.clock.advance(8_000);
  expect(countKeys()).toBe(2);
});

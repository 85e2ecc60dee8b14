import { beforeEach, expect, test } from "vitest";
import type { Clerk, Lock } from "../../../clerk/index.js";
import { FakeCluster } from "../fakeCluster.js";
import { getFailure } from "../harness.js";

const permits = 20;
let cluster: FakeCluster;
let holders: Lock[];
/** The names of the waiters that have acquired a permit, in order. */
let acquired: string[];

beforeEach(async () => {
  cluster = new FakeCluster();
  acquired = [];
  const { clerk } = cluster.client();
  const locks = Array.from({ length: permits }, () => clerk.lock("x", { permits }));
  holders = await cluster.wait(Promise.all(locks));
});

async function join(clerk: Clerk, name: string, signal?: AbortSignal) {
  const lock = clerk.lock("x", { permits, signal }).then(() => acquired.push(name));
  await cluster.clock.advance(5);
  return { lock };
}

async function release(count = 1): Promise<void> {
  for (const lock of holders.splice(0, count)) await cluster.wait(lock.release());
  await cluster.clock.advance(5);
}

test("the waiters of a Clerk share one watch, read no keys, and are served in order", async () => {
  const [a, b] = [cluster.client(), cluster.client()];
  const names = Array.from({ length: 10 }, (_, at) => `${at}`);
  for (const [at, name] of names.entries()) await join((at % 2 === 0 ? a : b).clerk, name);
  for (let count = 1; count <= names.length; count++) {
    await release();
    expect(acquired).toEqual(names.slice(0, count));
  }
  expect(cluster.streams).toHaveLength(2);
  const requests = [...a.node.requests, ...b.node.requests];
  expect(requests.filter(({ reading }) => reading !== null)).toEqual([]);
  const reads = requests
    .flatMap(({ write }) => write?.operations ?? [])
    .flatMap(({ read }) => read ?? []);
  expect(reads.map(({ countOnly }) => countOnly)).toEqual(names.map(() => true));
  for (const stream of cluster.streams) await expect(stream.next()).rejects.toThrow("ended");
});

test("a waiter that gives up advances only those behind it", async () => {
  const { clerk } = cluster.client();
  const givesUp = new AbortController();
  await join(clerk, "first");
  const failure = getFailure((await join(clerk, "second", givesUp.signal)).lock);
  await join(clerk, "third");
  givesUp.abort();
  expect(await cluster.wait(failure)).toMatchObject({ code: "CANCELLED" });
  await cluster.clock.advance(5);
  expect(acquired).toEqual([]);
  await release();
  expect(acquired).toEqual(["first"]);
  await release();
  expect(acquired).toEqual(["first", "third"]);
});

test("a release counts although the watch reports it before the reply to the join", async () => {
  const client = cluster.client();
  await join(client.clerk, "first");
  await join(client.clerk, "second");
  const { onRequest } = client.node;
  let reply!: () => void;
  client.node.onRequest = (request) => {
    client.node.onRequest = onRequest;
    reply = cluster.model.execute(request);
  };
  await join(client.clerk, "third");
  await release();
  reply();
  await cluster.clock.advance(5);
  expect(acquired).toEqual(["first"]);
  await release();
  expect(acquired).toEqual(["first", "second"]);
  await release();
  expect(acquired).toEqual(["first", "second", "third"]);
});

test("a release before the join does not count again if the watch reports it late", async () => {
  const { clerk } = cluster.client();
  await join(clerk, "first");
  const stream = cluster.streams[0]!;
  const { deliver } = stream;
  stream.deliver = () => {};
  await release();
  await join(clerk, "second");
  stream.deliver = deliver;
  stream.changed();
  await cluster.clock.advance(5);
  expect(acquired).toEqual(["first"]);
  await release();
  expect(acquired).toEqual(["first", "second"]);
});

test("waiters count again if the releases have left the history", async () => {
  const client = cluster.client();
  await join(client.clerk, "first");
  await join(client.clerk, "second");
  client.cut();
  await release();
  const { store } = cluster.model;
  store.put(Buffer.from("other"), Buffer.from(""));
  store.commit();
  store.delete(Buffer.from("other"));
  store.commit();
  store.compact(store.revision);
  client.reconnect();
  await cluster.clock.advance(1_000);
  expect(acquired).toEqual(["first"]);
  expect(client.node.requests.filter(({ reading }) => reading !== null)).toHaveLength(2);
  await release();
  expect(acquired).toEqual(["first", "second"]);
});

test("a waiter whose key is deleted joins again at the tail", async () => {
  const { clerk } = cluster.client();
  const before = new Set(Object.keys(cluster.model.data));
  await join(clerk, "first");
  const key = Object.keys(cluster.model.data).find((it) => !before.has(it))!;
  await join(clerk, "second");
  await cluster.wait(clerk.delete(key));
  await cluster.clock.advance(5);
  await release();
  expect(acquired).toEqual(["second"]);
  await release();
  expect(acquired).toEqual(["second", "first"]);
});

/** The work that `transact` asks of a node grows with the function's steps. tools/bench/scaling measures the time. */

import { expect, test, vi } from "vitest";
import type { TransactionAttempt } from "../../../clerk/index.js";
import { Prng } from "../../support/prng.js";
import { FakeCluster } from "../fakeCluster.js";

const listKeys = (length: number) => Array.from({ length }, (_, at) => `k/${10_000 + at}`);

async function createStore(keys: readonly string[]) {
  const cluster = new FakeCluster();
  cluster.model.maxPage = 10_000;
  const clerk = cluster.clerk([1]);
  const setup = clerk.transaction();
  for (const key of keys) setup.put(key, "1");
  await cluster.wait(setup.commit());
  const [reads, writes] = [vi.spyOn(cluster.model, "read"), vi.spyOn(cluster.model, "write")];
  return {
    cluster,
    transact: <Result>(work: (tx: TransactionAttempt) => Result) =>
      cluster.wait(clerk.namespace("k/").transact(work)),
    countEntries: () =>
      reads.mock.results.flatMap(({ value }) => value.results).flatMap((it) => it.entries).length,
    countRangeChecks: () =>
      writes.mock.lastCall![0].compares.filter(({ end }) => end.length).length,
  };
}

test.each([
  ["delete", false],
  ["delete", true],
  ["deleteRange", false],
])("to list one and %s it reads each key once (reverse: %s)", async (method, reverse) => {
  const store = await createStore(listKeys(60));
  await store.transact(async (tx) => {
    for (let step = 0; step < 60; step++) {
      const [{ key } = { key: "" }] = await tx.list(undefined, { limit: 1, reverse }).toArray();
      if (method === "delete") tx.delete(key);
      else tx.deleteRange({ prefix: key });
    }
  });
  expect(store.cluster.model.data).toEqual({});
  // The second step can't know yet that nothing precedes the first key.
  expect(store.countEntries()).toBeLessThan(60 + 12);
  expect(store.countRangeChecks()).toBe(1);
});

test("a loop that ends early doesn't fetch the whole range, and one that goes on sees all of it", async () => {
  const store = await createStore(listKeys(1_200));
  await store.transact((tx) => tx.list().next());
  expect(store.countEntries()).toBe(100);
  const keys: string[] = [];
  await store.transact(async (tx) => {
    for await (const { key } of tx.list(undefined, { reverse: true })) keys.push(`k/${key}`);
  });
  expect(keys).toEqual(listKeys(1_200).toReversed());
});

test("a key that is put where a list has found nothing is listed", async () => {
  const store = await createStore(["k/b", "k/d"]);
  const seen = await store.transact(async (tx) => {
    const first = async () => (await tx.list(undefined, { limit: 1 }).toArray())[0]?.key;
    tx.delete("b");
    const before = await first();
    const earlier = tx.list();
    tx.put("a", "");
    return [before, (await earlier.next()).value?.key, await first()];
  });
  expect(seen).toEqual(["d", "d", "a"]);
});

test("a long series of writes to one key is read as it is committed", async () => {
  const prng = new Prng(1);
  const store = await createStore(["k/sum"]);
  let sum = 1;
  await store.transact(async (tx) => {
    for (let step = 0; step < 500; step++) {
      const [kind, amount] = [prng.int(0, 19), prng.int(-9, 9)];
      if (kind === 0) tx.deleteRange({ prefix: "s" }).add("sum", amount);
      else if (kind < 5) tx.put("sum", `${amount}`, { keepTtl: kind > 1 });
      else tx.add("sum", amount);
      sum = kind < 5 ? amount : sum + amount;
      expect(await tx.get("sum")).toBe(`${sum}`);
    }
  });
  expect(store.cluster.model.data).toEqual({ "k/sum": `${sum}` });
});

test("every slice of a getMany sees only the writes before its call", async () => {
  const store = await createStore(["k/last"]);
  const values = await store.transact((tx) => {
    const read = tx.put("own", "2").getMany([...listKeys(1_100), "own", "last"]);
    tx.put("last", "3").delete("own");
    return read;
  });
  expect(values).toEqual([...Array.from({ length: 1_100 }), "2", "1"]);
});

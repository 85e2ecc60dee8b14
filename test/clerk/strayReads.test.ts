/** A function of `transact` that reads a key outside of `tx`, and then writes it. */

import { afterAll, beforeAll, beforeEach, expect, test } from "vitest";
import type { Clerk, Namespace, TransactionAttempt } from "../../clerk/index.js";
import { liveMap, Queue } from "../../clerk/recipes/index.js";
import { closeAfterTest } from "../support/fixtures.js";
import { InProcessCluster } from "../support/inProcessCluster.js";
import { getFailure } from "./harness.js";

let cluster: InProcessCluster;
let clerk: Clerk;
let app: Namespace;
let revision: number;
let tests = 0;
beforeAll(async () => {
  cluster = await InProcessCluster.start(1);
  clerk = cluster.clerk();
});
afterAll(() => cluster.close());
beforeEach(async () => {
  app = clerk.namespace(`${++tests}/`);
  ({ revision } = await app.put("k", "1"));
});

type Step = (tx: TransactionAttempt) => unknown;
const get = () => app.get("k");
const list = () => app.list().toArray();
const put: Step = (tx) => tx.put("k", "2");
const transact = (...steps: Step[]) =>
  app.transact(async (tx) => {
    for (const step of steps) await step(tx);
  });

test.each<[string, ...Step[]]>([
  ["get", get, put],
  ["getEntry", () => app.getEntry("k"), put],
  ["getMany", () => app.getMany(["a", "k"]), put],
  ["has", () => app.has("k"), put],
  ["a local read", () => app.get("k", { consistency: "local" }), put],
  ["the Clerk's get", () => clerk.get(`${tests}/k`), put],
  ["a transaction's read", () => app.transaction().read("k").commit(), put],
  ["list", list, put],
  ["count", () => app.count(), put],
  ["get, and delete", get, (tx) => tx.delete("k")],
  ["get, and deleteRange", get, (tx) => tx.deleteRange({ prefix: "" })],
  ["list, and deleteRange", list, (tx) => tx.deleteRange({ prefix: "k" })],
  ["get, and a read of its own write", get, put, (tx) => tx.get("k")],
  ["get beside a read of another key", (tx) => Promise.all([tx.get("a"), get()]), put],
  ["get after a nested transact", () => Promise.all([app.transact(() => {}), get()]), put],
])("rejects a write after %s", async (_name, ...steps) => {
  const error = await getFailure(transact(...steps, (tx) => tx.put("other", "")));
  expect(error).toMatchObject({ code: "INVALID_ARGUMENT", mayHaveHappened: false });
  expect(error.message).toMatch(new RegExp(`writes "${tests}/k".*through tx`));
  expect(await app.getMany(["k", "other"])).toEqual(["1", undefined]);
});

test.each<[string, ...Step[]]>([
  ["a read of another key", () => app.get("setting"), put],
  ["a list of another range", () => app.list({ prefix: "k/" }).toArray(), put],
  ["add", get, (tx) => tx.add("k", 1)],
  ["check", get, (tx) => tx.check("k", revision), put],
  ["a read through tx", get, (tx) => tx.get("k"), put],
  ["a list through tx", list, (tx) => tx.count(), (tx) => tx.deleteRange({ prefix: "" }), put],
  ["a past revision", () => app.get("k", { revision }), put],
  ["a live map's load", async () => (await liveMap(app)).stop(), put],
  ["a watch", () => app.watch("k", { initial: true }).return(), put],
  ["a lock", () => app.withLock("k", get), put],
  ["a nested transact", () => app.transact((inner) => inner.get("k")), put],
  ["a loader that batches the reads of all requests", () => Promise.resolve().then(get), put],
  [
    "the same key of another cluster",
    async () =>
      closeAfterTest(await InProcessCluster.start(1))
        .clerk()
        .get(`${tests}/k`),
    put,
  ],
])("accepts a write after %s", async (_name, ...steps) => {
  await transact(...steps);
  expect(await get()).toBe("2");
});

test("accepts a write of a key that another request reads meanwhile", async () => {
  await Promise.all([transact((tx) => tx.get("a"), put), get()]);
  expect(await get()).toBe("2");
});

test("accepts a job that the function has looked up", async () => {
  const queue = new Queue<string>(app, "mail");
  await transact(
    () => queue.get("a"),
    (tx) => queue.enqueueIn(tx, "hello", { id: "a" }),
  );
  expect(await queue.get("a")).toBeDefined();
});

test("the read itself succeeds, so a cache doesn't keep an error", async () => {
  let cached: Promise<unknown> | undefined;
  await getFailure(transact(() => (cached ??= get()), put));
  expect(await cached).toBe("1");
});

const increment = (read: (tx: TransactionAttempt) => Promise<string | undefined>) =>
  app.withLock("k", (lock) =>
    app.transact(async (tx) => void tx.holding(lock).put("k", `${Number(await read(tx)) + 1}`)),
  );

test("under a lock too, the function must read through tx", async () => {
  expect((await getFailure(increment(get))).code).toBe("INVALID_ARGUMENT");
  await Promise.all([1, 2, 3].map(() => increment((tx) => tx.get("k"))));
  expect(await get()).toBe("4");
});

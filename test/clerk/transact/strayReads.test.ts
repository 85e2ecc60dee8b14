/** A function of `transact` that reads a key outside of `tx`, and then writes it. */

import { setImmediate as yieldToEventLoop } from "node:timers/promises";
import { afterAll, beforeAll, beforeEach, describe, expect, onTestFinished, test } from "vitest";
import type { Clerk, Namespace, TransactionAttempt } from "../../../clerk/index.js";
import { liveMap, Queue } from "../../../clerk/recipes/index.js";
import { closeAfterTest } from "../../support/fixtures.js";
import { InProcessCluster } from "../../support/inProcessCluster.js";
import { expectCollected } from "../../support/memory.js";
import { getFailure } from "../harness.js";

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
const readOther: Step = (tx) => tx.get("a");
const transact = (...steps: Step[]) =>
  app.transact(async (tx) => {
    for (const step of steps) await step(tx);
  });

async function expectRejected(...steps: Step[]): Promise<void> {
  const error = await getFailure(transact(...steps, (tx) => tx.put("other", "")));
  expect(error).toMatchObject({ code: "INVALID_ARGUMENT", mayHaveHappened: false });
  expect(error.message).toMatch(new RegExp(`writes "${tests}/k".*through tx`));
  expect(await app.getMany(["k", "other"])).toEqual(["1", undefined]);
}

async function getAfter(wait: unknown): Promise<unknown> {
  await wait;
  return get();
}

const getBesideRead: Step = (tx) => Promise.all([tx.get("a"), getAfter(0)]);

const mistakes: [string, ...Step[]][] = [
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
  ["get in a helper", () => getAfter(yieldToEventLoop()), put],
  ["get in one of several helpers", () => Promise.all([getAfter(0), yieldToEventLoop()]), put],
  ["get in a helper beside a read", getBesideRead, put],
  ["get under a lock", () => app.withLock("k", get), put],
  ["get in a promise chain", () => yieldToEventLoop().then(get), put],
  ["get, and tx.has", get, (tx) => tx.has("k"), put],
  ["get, and tx.count", get, (tx) => tx.count(), put],
  ["list, and a list of keys", list, (tx) => tx.list(undefined, { keysOnly: true }).toArray(), put],
];

test.each(mistakes)("rejects a write after %s", (_name, ...steps) => expectRejected(...steps));

describe("once the function has awaited a read through tx", () => {
  test.each(mistakes)("rejects a write after %s", (_name, ...steps) =>
    expectRejected(readOther, ...steps),
  );
});

test("rejects a get that a function makes while its second read is in progress", () =>
  expectRejected((tx) => Promise.all([getAfter(tx.get("a")), tx.count({ prefix: "b" })]), put));

test("rejects a get beside a read when transact is called from a callback", async () => {
  await new Promise((resolve) => setImmediate(() => resolve(expectRejected(getBesideRead, put))));
});

const correctSteps: [string, ...Step[]][] = [
  ["a read of another key", () => app.get("setting"), put],
  ["a list of another range", () => app.list({ prefix: "k/" }).toArray(), put],
  ["add", get, (tx) => tx.add("k", 1)],
  ["check", get, (tx) => tx.check("k", revision), put],
  ["a read through tx", get, (tx) => tx.get("k"), put],
  [
    "a list through tx",
    list,
    (tx) => tx.list().toArray(),
    (tx) => tx.deleteRange({ prefix: "" }),
    put,
  ],
  ["has, and tx.has", () => app.has("k"), (tx) => tx.has("k"), put],
  ["count, and tx.count", () => app.count(), (tx) => tx.count(), put],
  [
    "a list of keys, and tx.count",
    () => app.list(undefined, { keysOnly: true }).toArray(),
    (tx) => tx.count(),
    put,
  ],
  ["a past revision", () => app.get("k", { revision }), put],
  ["a live map's load", async () => (await liveMap(app)).stop(), put],
  ["a watch", () => app.watch("k", { initial: true }).return(), put],
  ["a lock", () => app.withLock("k", () => {}), put],
  ["a nested transact", () => app.transact((inner) => inner.get("k")), put],
  ["a nested transact's own stray read", () => app.transact(() => getAfter(0)), put],
  [
    "a loader that batches the reads of all requests",
    () => {
      const batch = Promise.resolve().then(get);
      void batch.then(() => "the share of another request");
      return batch;
    },
    put,
  ],
  [
    "the same key of another cluster",
    async () =>
      closeAfterTest(await InProcessCluster.start(1))
        .clerk()
        .get(`${tests}/k`),
    put,
  ],
];

describe.each<[string, ...Step[]]>([["at the start"], ["after a read through tx", readOther]])(
  "%s",
  (_when, ...before) => {
    test.each(correctSteps)("accepts a write after %s", async (_name, ...steps) => {
      await transact(...before, ...steps);
      expect(await get()).toBe("2");
    });
  },
);

/** Calls `during` while a function that later puts "k" is waiting for something other than `tx`. */
async function whileAwake(during: () => Promise<unknown>): Promise<void> {
  let committed!: Promise<void>;
  const resume = await new Promise<() => void>((onWaiting) => {
    committed = transact(readOther, () => new Promise<void>(onWaiting), put);
  });
  await during();
  resume();
  await committed;
}

test.each<[string, () => Promise<unknown>]>([
  ["another request", get],
  ["another function", () => transact(readOther, get)],
])("accepts a write of a key that %s reads while the function is awake", async (_name, read) => {
  await whileAwake(read);
  expect(await get()).toBe("2");
});

test("accepts a write of a key that the next user of a pool reads", async () => {
  let release!: () => void;
  const nextUser = getAfter(new Promise<void>((resolve) => (release = resolve)));
  await transact(readOther, () => release(), readOther, put);
  await nextUser;
  expect(await get()).toBe("2");
});

test("the reads of a cancelled function don't count against a later one", async () => {
  const controller = new AbortController();
  let resume!: () => void;
  const late = getAfter(new Promise<void>((resolve) => (resume = resolve)));
  const abandoned = app.transact(() => late, { signal: controller.signal });
  controller.abort();
  expect((await getFailure(abandoned)).code).toBe("CANCELLED");
  await whileAwake(() => {
    resume();
    return yieldToEventLoop();
  });
  expect(await late).toBe("1");
});

test("neither needs nor calls nor changes the application's settings of Error", async () => {
  const original = Object.getOwnPropertyDescriptors(Error);
  onTestFinished(() => {
    Reflect.deleteProperty(Error, "prepareStackTrace");
    Object.defineProperties(Error, original);
  });
  const accesses: string[] = [];
  Object.defineProperties(Error, {
    stackTraceLimit: { value: 0, writable: false },
    prepareStackTrace: {
      configurable: true,
      get: () => void accesses.push("get"),
      set() {
        accesses.push("set");
      },
    },
  });
  let accessesOfRead: string[] | undefined;
  const observedGet = () => {
    accesses.length = 0;
    const value = get();
    accessesOfRead = [...accesses];
    return value;
  };
  await expectRejected(readOther, observedGet, put);
  expect(accessesOfRead).toEqual([]);
});

test("retains nothing of a function that has returned, or that hangs after a cancellation", async () => {
  const steps: WeakRef<object>[] = [];
  const controller = new AbortController();
  const remember: Step = (tx) => steps.push(new WeakRef(tx.unwrap().steps.operations));
  await transact(remember, readOther, get);
  await app
    .transact(
      async (tx) => {
        remember(tx);
        await get();
        tx.get("a").catch(() => {});
        // The default reason has a stack trace, which would retain this function.
        controller.abort("cancelled");
        await new Promise(() => {});
      },
      { signal: controller.signal },
    )
    .catch(() => {});
  await expectCollected(steps);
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

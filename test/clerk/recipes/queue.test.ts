import { once } from "node:events";
import { expect, test } from "vitest";
import { bytes, text } from "../../../clerk/index.js";
import { Queue, UnrecoverableError, type Job, type JobInfo } from "../../../clerk/recipes/index.js";
import { eventually } from "../../support/eventually.js";
import { ManualClock } from "../../support/manualClock.js";
import { withStore } from "../fakeCluster.js";
import { collectErrors, startCluster } from "./support.js";

test("jobs are deduplicated, replaced, canceled and run, and leave no keys behind", async () => {
  const clerk = (await startCluster()).clerk();
  const queue = new Queue<string>(clerk, "q");
  for (const id of ["", "x".repeat(513), "\ud800"])
    await expect(queue.enqueue("", { id })).rejects.toMatchObject({ code: "INVALID_ARGUMENT" });
  await queue.enqueue("first", { id: "a/\n" });
  for (const id of ["b", "c"]) await queue.enqueue("later", { id, delayMs: 3_600_000 });
  expect((await queue.jobs("delayed").next()).value).toMatchObject({ id: "b", message: "later" });
  expect([await queue.cancel("c"), await queue.cancel("c")]).toEqual([true, false]);

  const transaction = clerk.transaction().put("order", "paid");
  await queue.cancelIn(transaction, "b");
  queue.enqueueIn(transaction, "replaced", { id: "b" });
  queue.enqueueIn(transaction, "bad", { id: "d" });
  for (const id of ["a/\n", "b", "d"]) queue.enqueueIn(transaction, "duplicate", { id });
  await transaction.commit();
  expect(await clerk.get("order")).toBe("paid");
  expect(await queue.counts()).toMatchObject({ waiting: 3, delayed: 0 });

  const seen: string[] = [];
  let onDeadLetter!: (job: JobInfo) => void;
  const letter = new Promise((resolve) => (onDeadLetter = resolve));
  const worker = queue.work(
    async ({ id, message }) => {
      if (message === "bad") throw new UnrecoverableError("no such order");
      if (!(await queue.cancel(id))) seen.push(message);
    },
    { onDeadLetter, onError() {} },
  );
  expect(await letter).toMatchObject({
    id: "d",
    attempts: 1,
    error: expect.stringContaining("queue.test.ts"),
  });
  expect(seen).toEqual(["first", "replaced"]);
  expect([await queue.cancel("d"), await queue.discard("d")]).toEqual([false, true]);
  await worker.stop();
  expect(await clerk.reserved("queues/").count()).toBe(0);
});

test("a computed delay is rounded up, and one in the past counts as 0", async () => {
  const clock = new ManualClock("2030-01-01");
  const queue = new Queue((await startCluster()).clerk({ clock }), "q");
  for (const delayMs of [-5_000, -0.5, 0.25]) await queue.enqueue("", { delayMs });
  expect(await queue.counts()).toMatchObject({ waiting: 2, delayed: 1 });
  for (const delayMs of [NaN, Infinity, "5" as never])
    await expect(queue.enqueue("", { delayMs })).rejects.toMatchObject({
      code: "INVALID_ARGUMENT",
    });
});

test("jobs that fail together are retried at different times, around a backoff that doubles", async () => {
  const clock = new ManualClock("2030-01-01");
  const queue = new Queue((await startCluster()).clerk({ clock }), "q");
  await Promise.all(Array.from({ length: 50 }, () => queue.enqueue("")));
  queue.work(() => Promise.reject(new Error()), { concurrency: 50, onError() {} });
  for (const meanMs of [1_000, 2_000]) {
    await eventually("all jobs to fail", async () => (await queue.counts()).delayed === 50);
    const factors: number[] = [];
    for await (const { dueMs } of queue.jobs("delayed"))
      factors.push((dueMs! - clock.now()) / meanMs);
    expect(factors.filter((it) => it < 0.5 || it > 1.5)).toEqual([]);
    expect(Math.max(...factors) - Math.min(...factors)).toBeGreaterThan(0.5);
    clock.advance(1.5 * meanMs);
  }
});

test("get finds a job in each state, and none that has finished", async () => {
  const clock = new ManualClock("2030-01-01");
  const queue = new Queue<string>((await startCluster()).clerk({ clock }), "q");
  const waitFor = (id: string, state?: string) =>
    eventually(`the state ${state}`, async () => (await queue.get(id))?.state === state);
  await expect(queue.get("")).rejects.toMatchObject({ code: "INVALID_ARGUMENT" });
  expect(await queue.get("a")).toBeUndefined();
  await queue.enqueue("good", { id: "a", delayMs: 1_000 });
  const job = { id: "a", message: "good", attempts: 0, dueMs: clock.now() + 1_000 };
  expect(await queue.get("a")).toEqual({ ...job, state: "delayed" });
  clock.advance(1_000);
  expect(await queue.get("a")).toEqual({ ...job, state: "waiting" });

  let finish!: () => void;
  const finished = new Promise<void>((resolve) => (finish = resolve));
  const handler = ({ message }: { message: string }) =>
    message === "good" ? finished : Promise.reject(new UnrecoverableError("no such order"));
  const worker = queue.work(handler, { onError() {} });
  await waitFor("a", "active");
  finish();
  await waitFor("a", undefined);
  await queue.enqueue("bad", { id: "a" });
  await waitFor("a", "dead");
  const error = expect.stringContaining("no such order");
  expect(await queue.get("a")).toEqual({
    id: "a",
    message: "bad",
    attempts: 1,
    error,
    state: "dead",
  });
  await worker.stop();
});

test("get finds a job that moves between its requests", () =>
  withStore(async ({ cluster, clerk, model }) => {
    const reader = cluster.client();
    const queue = new Queue<string>(clerk, "q");
    await queue.enqueue("first", { id: "a" });
    const { onRequest } = reader.node;
    reader.node.onRequest = (request) => {
      reader.node.onRequest = onRequest;
      const reply = model.execute(request);
      const enqueue = () => queue.enqueue("second", { id: "a", delayMs: 3_600_000 });
      void queue.cancel("a").then(enqueue).then(reply);
    };
    const job = await new Queue(reader.clerk, "q").get("a");
    expect(job).toMatchObject({ message: "second", state: "delayed" });
  }));

test("a job stays in the queue if its handler returns because of its signal, unless it commits", async () => {
  const clerk = (await startCluster()).clerk();
  const queue = new Queue(clerk, "q");
  const { errors, onError } = collectErrors();
  const aborts: Promise<unknown>[] = [];
  for (const id of ["gives up", "commits", "has no use for the signal"])
    await queue.enqueue("", { id });
  const handle = async (job: Job<unknown>): Promise<void> => {
    const aborted = job.id === "has no use for the signal" ? aborts[0]! : once(job.signal, "abort");
    aborts.push(aborted);
    await aborted;
    if (job.id === "commits") await job.commit(clerk.transaction());
  };
  const worker = queue.work(handle, { concurrency: 3, stopTimeoutMs: 0, onError });
  await eventually("the runs", async () => aborts.length === 3);
  await worker.stop();
  expect(await queue.counts()).toMatchObject({ waiting: 1, delayed: 0, active: 0 });
  expect(await queue.get("gives up")).toMatchObject({ attempts: 0 });
  expect(errors).toEqual([expect.stringMatching(/gives up: .*returned after.*job.commit.*ttlMs/)]);
});

test("a queue rejects a codec that it would bypass", async () => {
  const clerk = (await startCluster()).clerk();
  const secret = clerk.withCodec({ encode: btoa, decode: (stored) => atob(stored.toString()) });
  for (const namespace of [secret, secret.namespace("app/")])
    expect(() => new Queue(namespace, "q")).toThrow("withCodec(text)");
  for (const namespace of [secret.withCodec(text), clerk.withCodec(bytes), clerk.json("")])
    await new Queue(namespace, "q").enqueue("");
  expect(await new Queue(clerk, "q").counts()).toMatchObject({ waiting: 3 });
});

test("transact adds and cancels jobs together with its writes, and once despite a conflict", async () => {
  const clerk = (await startCluster()).clerk();
  const queue = new Queue<string>(clerk, "q");
  await queue.enqueue("first", { id: "taken" });
  await queue.enqueue("old", { id: "hold" });
  let attempts = 0;
  await clerk.transact(async (tx) => {
    await tx.get("seat");
    if (++attempts === 1) await clerk.put("seat", "held");
    await queue.cancelIn(tx, "hold");
    queue.enqueueIn(tx, "mail").put("seat", "sold");
    for (const id of ["taken", "new", "new"]) queue.enqueueIn(tx, "named", { id });
  });
  await clerk.transact((tx) => queue.enqueueIn(tx, "alone", { id: "alone" }));
  const failing = clerk.transact((tx) => {
    queue.enqueueIn(tx, "never");
    throw new Error("sold out");
  });
  await expect(failing).rejects.toThrow("sold out");

  expect([attempts, await clerk.get("seat")]).toEqual([2, "sold"]);
  const messages = [];
  for await (const job of queue.jobs("waiting")) messages.push(job.message);
  expect(messages.map(String).sort()).toEqual(["alone", "first", "mail", "named"]);
});

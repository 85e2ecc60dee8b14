import { once } from "node:events";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { ManagedLease } from "../../../clerk/locks/lease.js";
import { listQueues, Queue, type Job } from "../../../clerk/recipes/index.js";
import { Transaction } from "../../../clerk/transaction.js";
import { addUser, startSecured } from "../../support/access.js";
import { eventually } from "../../support/eventually.js";
import { startNodes } from "../../support/fixtures.js";
import { collectErrors, connectFragile, fillStore, smallQuota, startCluster } from "./support.js";

const hourMs = 3_600_000;
const force = { force: true };

async function open(options = {}) {
  const cluster = await startCluster(options);
  const clerk = cluster.clerk();
  const jobs: Job<string>[] = [];
  return {
    cluster,
    clerk,
    queue: new Queue<string>(clerk, "q"),
    jobs,
    /** Never returns if the message is "hang". */
    handler: (job: Job<string>) => (
      jobs.push(job),
      job.message === "hang" && new Promise(() => {})
    ),
    waitForRun: (at: number) => eventually(`run ${at}`, async () => jobs[at]),
  };
}

async function waitForAbort({ signal }: Job<string>): Promise<void> {
  if (!signal.aborted) await once(signal, "abort");
  expect(signal.reason).toMatchObject({ code: "CANCELLED" });
}

/** Starts a job, calls `prepare`, and cancels the job through `operator`. */
async function expectAbortedRun(
  queue: Queue<string>,
  prepare: () => Promise<void>,
  operator = queue,
): Promise<void> {
  const id = await queue.enqueue("", { id: "x".repeat(512) });
  let running: Job<string> | undefined;
  const worker = queue.work((job) => ((running = job), once(job.signal, "abort")));
  const job = await eventually("the run", async () => running);
  await prepare();
  expect(await operator.cancel(id!, force)).toBe(true);
  await waitForAbort(job);
  expect(await operator.idle()).toMatchObject({ dead: 0 });
  await worker.stop();
}

describe("a forced cancel", () => {
  test("aborts the run, frees its slot, fences its commit, and leaves no key", async () => {
    const { clerk, queue, handler, waitForRun } = await open();
    const { errors, onError } = collectErrors();
    await queue.enqueue("hang", { id: "a" });
    await queue.enqueue("next");
    const worker = queue.work(handler, { onError });
    const job = await waitForRun(0);
    expect([await queue.cancel("a"), await queue.cancel("a", force)]).toEqual([false, true]);
    expect((await job.commit(clerk.transaction().put("done", ""))).ok).toBe(false);
    await waitForAbort(job);
    expect((await waitForRun(1)).message).toBe("next");
    await worker.stop();
    expect([await clerk.has("done"), await listQueues(clerk), errors]).toEqual([false, [], []]);
  });

  test("does not affect a new job with that ID", async () => {
    const { clerk, queue, handler, waitForRun } = await open();
    await queue.enqueue("hang", { id: "a" });
    queue.work(async (job) => void (await Promise.race([handler(job), once(job.signal, "abort")])));
    const old = await waitForRun(0);
    await queue.cancel("a", force);
    await queue.enqueue("hang", { id: "a" });
    const job = await waitForRun(1);
    expect((await old.commit(clerk.transaction())).ok).toBe(false);
    expect([job.attempt, job.signal.aborted]).toEqual([1, false]);
    expect(await queue.cancel("a", force)).toBe(true);
  });

  test("works in a full store", async () => {
    const { clerk, queue } = await open(smallQuota);
    await expectAbortedRun(queue, () => fillStore(clerk));
  });

  test("works in a store that is low on memory, where every put counts as growth", async () => {
    const cluster = await startNodes(1);
    const clerk = cluster.clerk();
    await expectAbortedRun(new Queue(clerk, "q"), async () => {
      const { storageQuota } = cluster.node(0).server;
      const limitMemory = () => storageQuota.setMemberCapacity(0, 1);
      vi.spyOn(storageQuota, "check").mockImplementation(limitMemory);
      limitMemory();
      await expect(clerk.put("a", "")).rejects.toThrow("low on memory");
    });
  });

  test("needs no permission outside the namespace, and reaches the worker of another user", async () => {
    const cluster = await startSecured(1);
    onTestFinished(() => cluster.close());
    for (const user of ["ada", "bob"])
      await addUser(cluster, user, [{ prefix: Buffer.from("app/"), read: true, write: true }]);
    const openAs = (user: string) =>
      new Queue<string>(cluster.clerkAs(user).namespace("app/"), "q");
    await expectAbortedRun(openAs("ada"), async () => {}, openAs("bob"));
  });

  test("either deletes a job or lets it commit", async () => {
    const { cluster, clerk, queue } = await open();
    const operator = new Queue<string>(cluster.clerk(), "q");
    const results = new Map<string, Promise<boolean[]>>();
    const race = async ({ id, commit }: Job<string>): Promise<boolean[]> => {
      const canceled = operator.cancel(id, force);
      // Each read gives the cancel a larger head start.
      for (let reads = Number(id); reads > 0; reads--) await clerk.has("other");
      const committed = clerk.transact((tx) => (tx.put(`done/${id}`, ""), commit(tx)));
      const { code } = (await committed.catch((error) => error)) ?? { code: "ok" };
      expect(["ok", "CHECK_FAILED"]).toContain(code);
      return [await canceled, code === "ok", await clerk.has(`done/${id}`)];
    };
    for (let id = 0; id < 10; id++) await queue.enqueue("", { id: String(id) });
    queue.work((job) => results.set(job.id, race(job)).get(job.id), { onError() {} });
    await queue.idle();
    expect(results.size).toBe(10);
    for (const [canceled, ...committed] of await Promise.all(results.values()))
      expect(committed).toEqual([!canceled, !canceled]);
  });

  test("ends the wait of stop, which lets the handler clean up", async () => {
    const { clerk, queue, jobs, waitForRun } = await open();
    await queue.enqueue("", { id: "a" });
    const handler = async (job: Job<string>) => {
      jobs.push(job);
      await waitForAbort(job);
      jobs.pop();
    };
    const worker = queue.work(handler, { stopTimeoutMs: hourMs });
    await waitForRun(0);
    const stopped = worker.stop();
    await queue.cancel("a", force);
    await stopped;
    expect([jobs, await listQueues(clerk)]).toEqual([[], []]);
  });

  test("keeps a claimed job from starting", async () => {
    const { queue, jobs, handler, waitForRun } = await open();
    await queue.enqueue("hang", { id: "running" });
    queue.work(handler, { concurrency: 2 });
    const running = await waitForRun(0);
    let resume: (() => void) | undefined;
    const renewal = vi.spyOn(ManagedLease.prototype, "awaitDueRenewal");
    onTestFinished(() => renewal.mockRestore());
    renewal.mockImplementationOnce(() => new Promise((resolve) => (resume = resolve)));
    await queue.enqueue("", { id: "claimed" });
    await eventually("the claim", async () => resume);
    for (const id of ["claimed", "running"]) expect(await queue.cancel(id, force)).toBe(true);
    // The worker learns of the two cancels in order.
    await waitForAbort(running);
    resume!();
    await queue.enqueue("", { id: "next" });
    await queue.idle();
    expect(jobs.map(({ id }) => id)).toEqual(["running", "next"]);
  });

  test("reaches a worker that has missed it in a compaction, and aborts no other run", async () => {
    const { cluster, clerk, queue, jobs } = await open({ settings: { maxDataBytes: 2 ** 22 } });
    const fragile = await connectFragile(cluster);
    for (const id of ["committed", "running", "canceled"]) await queue.enqueue("", { id });
    const handler = async (job: Job<string>) => {
      if (job.id === "committed") await job.commit(fragile.clerk.transaction());
      jobs.push(job);
      await once(job.signal, "abort");
    };
    const options = { concurrency: 3, ttlMs: hourMs, stopTimeoutMs: 0, onError() {} };
    new Queue<string>(fragile.clerk, "q").work(handler, options);
    await eventually("the runs", async () => jobs.length === 3);
    fragile.cut();
    await queue.cancel("canceled", force);
    const { revision } = await clerk.transaction().put("other", "").commit();
    await eventually("the compaction", async () => {
      await clerk.put("other", "x".repeat(2 ** 19));
      const code = await clerk.get("other", { revision }).catch((error) => error.code);
      return code === "COMPACTED";
    });
    fragile.heal();
    await waitForAbort(jobs.find(({ id }) => id === "canceled")!);
    await fragile.clerk.has("other");
    expect(jobs.filter(({ signal }) => signal.aborted)).toHaveLength(1);
  });

  test("frees the slot of a run that has outlived its lease", async () => {
    const { cluster, queue, handler, waitForRun } = await open();
    const fragile = await connectFragile(cluster);
    await queue.enqueue("hang", { id: "a" });
    new Queue<string>(fragile.clerk, "q").work(handler, { ttlMs: 3_000, onError() {} });
    const { signal } = await waitForRun(0);
    fragile.cut();
    await eventually("the loss of the lease", async () => signal.aborted);
    expect(await queue.cancel("a", force)).toBe(true);
    await queue.enqueue("next");
    fragile.heal();
    expect((await waitForRun(1)).message).toBe("next");
  });

  test("is what the rejection of a replacement advises", async () => {
    const { clerk, queue, handler, waitForRun } = await open();
    await queue.enqueue("hang", { id: "a" });
    queue.work(handler);
    await waitForRun(0);
    const replace = () =>
      clerk.transact(async (tx) => {
        await queue.cancelIn(tx, "a");
        queue.enqueueIn(tx, "new", { id: "a" });
      });
    await expect(replace()).rejects.toThrow("cancel(id, { force: true })");
    await queue.cancel("a", force);
    await replace();
    expect((await waitForRun(1)).message).toBe("new");
  });

  test("deletes a delayed job, but not a dead letter", async () => {
    const { queue } = await open();
    await queue.enqueue("", { id: "delayed", delayMs: hourMs });
    await queue.enqueue("", { id: "dead" });
    queue.work(() => Promise.reject(new Error()), { maxAttempts: 1, onError() {} });
    await queue.idle({ ignoreDelayed: true });
    const results = ["delayed", "dead", "missing"].map((id) => queue.cancel(id, force));
    expect(await Promise.all(results)).toEqual([true, false, false]);
    expect(await queue.counts()).toMatchObject({ delayed: 0, dead: 1 });
  });
});

describe("idle", () => {
  test("waits for every attempt", async () => {
    const { queue, jobs } = await open();
    await queue.enqueue("");
    const options = { maxAttempts: 3, backoffMs: 20, onError() {} };
    queue.work((job) => (jobs.push(job), Promise.reject(new Error())), options);
    expect(await queue.idle()).toEqual({ waiting: 0, delayed: 0, active: 0, dead: 1, workers: 1 });
    expect(jobs).toHaveLength(3);
  });

  test("lets a test run all retries with advanceTime", async () => {
    const { cluster, queue, jobs } = await open();
    await queue.enqueue("");
    queue.work((job) => (jobs.push(job), Promise.reject(new Error())), { onError() {} });
    while ((await queue.idle({ ignoreDelayed: true })).delayed > 0)
      await cluster.advanceTime(86_400_000);
    expect([jobs.length, (await queue.counts()).dead]).toEqual([20, 1]);
  });

  test("shows the counts at its timeout, and ends with its signal or its Clerk", async () => {
    const { clerk, queue } = await open();
    await queue.enqueue("");
    await queue.enqueue("", { delayMs: hourMs });
    // On a busy machine, not even the first count may arrive in time.
    await eventually("the counts", () =>
      queue.idle({ timeoutMs: 100 }).then(
        () => expect.unreachable(),
        ({ code, message }) => code === "TIMEOUT" && /1 waiting, 1 delayed.*work\(\)/.test(message),
      ),
    );
    const signal = AbortSignal.timeout(20);
    await expect(queue.idle({ signal })).rejects.toMatchObject({ code: "CANCELLED" });
    for (const options of [{ timeoutMs: NaN }, { timeoutMs: "5" }, { ignoreDelayed: 1 }, { a: 1 }])
      await expect(queue.idle(options as never)).rejects.toMatchObject({
        code: "INVALID_ARGUMENT",
      });
    const closed = queue.idle().catch((error: unknown) => error);
    await clerk.close();
    expect(await closed).toMatchObject({ code: "CLOSED" });
  });
});

describe("races", () => {
  test("cancel deletes a job that is promoted at the same time", async () => {
    const { queue } = await open();
    const id = await queue.enqueue("", { delayMs: hourMs });
    expect(await Promise.all([queue.promote(id), queue.cancel(id)])).toEqual([true, true]);
    expect(await queue.get(id)).toBeUndefined();
  });

  test.each([
    [1, 2, 3],
    [3, 2, 1],
    [2, undefined, 3],
  ])("the longest of concurrent pauses wins: %s, %s and %s hours", async (...hours) => {
    const { queue } = await open();
    await Promise.all(hours.map((it) => queue.pause(it ? { durationMs: it * hourMs } : {})));
    const { paused, resumesInMs } = await queue.counts();
    expect(paused).toBe(true);
    expect(resumesInMs && Math.ceil(resumesInMs / hourMs)).toBe(hours[1] && 3);
  });

  test("each of a crowd of pauses commits at most once", async () => {
    const { cluster } = await open();
    const queues = Array.from({ length: 4 }, () => new Queue(cluster.clerk(), "q"));
    const commit = vi.spyOn(Transaction.prototype, "commit");
    onTestFinished(() => commit.mockRestore());
    await Promise.all(
      queues.flatMap((queue) =>
        Array.from({ length: 8 }, () => queue.pause({ durationMs: hourMs })),
      ),
    );
    expect(commit.mock.calls.length).toBeLessThanOrEqual(32);
    expect(await queues[0]!.counts()).toMatchObject({ paused: true });
  });

  test("a short pause extends a long one that is about to end", async () => {
    const { cluster, queue } = await open();
    await queue.pause({ durationMs: 10 * hourMs });
    await cluster.advanceTime(9 * hourMs);
    await queue.pause({ durationMs: 2 * hourMs });
    expect((await queue.counts()).resumesInMs).toBeGreaterThan(hourMs);
  });
});

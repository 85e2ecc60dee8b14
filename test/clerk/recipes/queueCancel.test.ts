import { once } from "node:events";
import { describe, expect, test } from "vitest";
import { listQueues, Queue, type Job } from "../../../clerk/recipes/index.js";
import { eventually } from "../../support/eventually.js";
import { collectErrors, fillStore, smallQuota, startCluster } from "./support.js";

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
    const { clerk, queue, jobs, waitForRun } = await open(smallQuota);
    const id = "x".repeat(512);
    await queue.enqueue("", { id });
    queue.work((job) => (jobs.push(job), once(job.signal, "abort")));
    const job = await waitForRun(0);
    await fillStore(clerk);
    expect(await queue.cancel(id, force)).toBe(true);
    await waitForAbort(job);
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
    const closed = expect(queue.idle()).rejects.toMatchObject({ code: "CLOSED" });
    await clerk.close();
    await closed;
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

  test("a short pause extends a long one that is about to end", async () => {
    const { cluster, queue } = await open();
    await queue.pause({ durationMs: 10 * hourMs });
    await cluster.advanceTime(9 * hourMs);
    await queue.pause({ durationMs: 2 * hourMs });
    expect((await queue.counts()).resumesInMs).toBeGreaterThan(hourMs);
  });
});

import { hostname } from "node:os";
import { describe, expect, test } from "vitest";
import {
  listQueues,
  PostponeError,
  Queue,
  UnrecoverableError,
  type Job,
  type JobState,
} from "../../../clerk/recipes/index.js";
import { getLimitPrefix } from "../../../clerk/recipes/queue/limitKeys.js";
import { eventually } from "../../support/eventually.js";
import { ManualClock } from "../../support/manualClock.js";
import { fillStore, smallQuota, startCluster } from "./support.js";

const hourMs = 3_600_000;
const invalid = { code: "INVALID_ARGUMENT" };

async function open(options = {}) {
  const cluster = await startCluster(options);
  const clock = new ManualClock("2030-01-01");
  const clerk = cluster.clerk({ clock });
  const queue = new Queue<string>(clerk, "q");
  const seen: string[] = [];
  return {
    cluster,
    clock,
    clerk,
    queue,
    seen,
    record: ({ id }: Job<string>) => void seen.push(id),
    fill: (count: number) => Promise.all(Array.from({ length: count }, () => queue.enqueue(""))),
    waitForRuns: (count: number) => eventually(`${count} runs`, async () => seen.length >= count),
    waitFor: (id: string, state?: JobState) =>
      eventually(`the state ${state}`, async () => (await queue.get(id))?.state === state),
    async list(state: JobState) {
      const ids = [];
      for await (const { id } of queue.jobs(state)) ids.push(id);
      return ids;
    },
  };
}

describe("priorities", () => {
  test("due jobs start by priority, and then oldest first", async () => {
    const { clock, queue, seen, record, list, waitForRuns } = await open();
    for (const delayMs of [0, 5, hourMs])
      for (const priority of ["low", "normal", "high"] as const) {
        await queue.enqueue("", { id: `${priority} ${delayMs}`, priority, delayMs });
        clock.advance(1);
      }
    clock.advance(10);
    const due = ["high 0", "high 5", "normal 0", "normal 5", "low 0", "low 5"];
    expect(await list("waiting")).toEqual(due);
    expect(await list("delayed")).toEqual([`low ${hourMs}`, `normal ${hourMs}`, `high ${hourMs}`]);
    expect(await queue.counts()).toMatchObject({ waiting: 6, delayed: 3 });
    queue.work(record);
    await waitForRuns(6);
    expect(seen).toEqual(due);
  });

  test("an urgent job overtakes a backlog that the worker has not loaded", async () => {
    const { queue, seen, record, fill } = await open();
    await fill(700);
    queue.work(async (job) => {
      if (seen.length === 0) await queue.enqueue("", { id: "urgent", priority: "high" });
      record(job);
    });
    await eventually("the urgent job", async () => seen.includes("urgent"));
    expect(seen.indexOf("urgent")).toBeGreaterThan(0);
    expect(seen.indexOf("urgent")).toBeLessThan(100);
  });

  test("a job keeps its priority through every move", async () => {
    const { queue, waitFor } = await open();
    await queue.enqueue("", { id: "a", priority: "high", delayMs: hourMs });
    const errors = [new Error(), new PostponeError(hourMs), new UnrecoverableError()];
    const worker = queue.work(() => Promise.reject(errors.shift()), { onError() {} });
    for (const [at, state] of (["delayed", "delayed", "dead"] as const).entries()) {
      expect(await queue.promote("a")).toBe(true);
      await eventually("the run", async () => errors.length === 2 - at);
      await waitFor("a", state);
      expect(await queue.get("a")).toMatchObject({ priority: "high", attempts: [1, 1, 2][at] });
    }
    await worker.stop();
    await queue.retry("a");
    expect(await queue.get("a")).toMatchObject({ state: "waiting", priority: "high" });
    expect([await queue.promote("a"), await queue.promote("b")]).toEqual([false, false]);
  });

  test("a number is rejected, and an endless delay gives no priority", async () => {
    const { queue } = await open();
    await expect(queue.enqueue("", { priority: 1 as never })).rejects.toMatchObject(invalid);
    await queue.enqueue("", { id: "a", delayMs: 7e14 });
    expect(await queue.get("a")).not.toHaveProperty("priority");
    expect(await queue.counts()).toMatchObject({ waiting: 0, delayed: 1 });
  });
});

describe("a rate limit", () => {
  test.each([
    ["a store with space", {}],
    ["a full store", smallQuota],
  ])("shortens a TTL that is longer than the window in %s", async (_name, options) => {
    const { clerk, queue, record, fill, waitForRuns } = await open(options);
    await fill(3);
    // This is what the workers see after the leader's clock was set back by an hour.
    await clerk.reserved("queues/q/").put(`${getLimitPrefix(20)}0`, "1", { ttlMs: hourMs });
    if (options === smallQuota) await fillStore(clerk);
    queue.work(record, { limit: { max: 1, windowMs: 20 } });
    await waitForRuns(3);
    expect(await queue.counts()).toMatchObject({ waiting: 0 });
  });

  test.each([{ max: 0, windowMs: 1 }, { max: 1 }, { max: 1, duration: 1 }, 5, null])(
    "of %j is rejected",
    async (wrong) => {
      const { queue } = await open();
      expect(() => queue.work(() => {}, { limit: wrong as never })).toThrow("limit");
    },
  );
});

describe("a pause", () => {
  test("with a duration ends by itself, and never shortens another", async () => {
    const { cluster, clerk, queue, record, waitForRuns } = await open();
    await Promise.all([1, 3, 2].map((hours) => queue.pause({ durationMs: hours * hourMs })));
    expect((await queue.counts()).resumesInMs).toBeGreaterThan(2 * hourMs);
    expect(await listQueues(clerk)).toEqual(["q"]);
    await queue.enqueue("");
    queue.work(record, { ttlMs: 1e8 });
    await cluster.advanceTime(3 * hourMs);
    await waitForRuns(1);

    await queue.pause({ durationMs: -5 });
    expect(await queue.counts()).not.toHaveProperty("paused");
    for (const options of [{ durationMs: hourMs }, {}, { durationMs: hourMs }])
      await queue.pause(options);
    expect(await queue.counts()).toMatchObject({ paused: true });
    expect(await queue.counts()).not.toHaveProperty("resumesInMs");
    for (const durationMs of [undefined, NaN])
      await expect(queue.pause({ durationMs } as never)).rejects.toMatchObject(invalid);
  });
});

describe("a postponed job", () => {
  test("needs a valid delay", () => {
    expect(() => new PostponeError(NaN)).toThrow("the delay");
  });

  test("is what job.commit advises instead of enqueuing the job's own ID", async () => {
    const { clerk, queue } = await open();
    await queue.enqueue("", { id: "a" });
    const job = await new Promise<Job<string>>((started) =>
      queue.work((it) => (started(it), new Promise(() => {})), { stopTimeoutMs: 0 }),
    );
    const attempts = [
      async () => job.commit(queue.enqueueIn(clerk.transaction(), "", { id: "a" })),
      () => clerk.transact((tx) => job.commit(queue.enqueueIn(tx, "", { id: "a" }))),
      () => clerk.transact((tx) => (job.commit(tx), queue.enqueueIn(tx, "", { id: "a" }))),
    ];
    for (const attempt of attempts) await expect(attempt()).rejects.toThrow("PostponeError");
    const steps = new Queue(clerk, "other").enqueueIn(clerk.transaction(), "", { id: "a" });
    expect([(await job.commit(steps)).ok, (await job.commit(steps)).ok]).toEqual([true, false]);
  });
});

test("an active job shows its process and start", async () => {
  const { clock, queue, waitFor } = await open();
  await queue.enqueue("", { id: "a" });
  clock.advance(500);
  let finish!: () => void;
  const finished = new Promise<void>((resolve) => (finish = resolve));
  queue.work(() => finished);
  await waitFor("a", "active");
  const run = { startedMs: clock.now(), worker: { host: hostname(), pid: process.pid } };
  expect(await queue.get("a")).toMatchObject(run);
  expect((await queue.jobs("active").next()).value).toMatchObject(run);
  finish();
});

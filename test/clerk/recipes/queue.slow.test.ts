import { once } from "node:events";
import { expect, onTestFinished, test, vi } from "vitest";
import { z } from "zod";
import { Calls } from "../../../clerk/calls/calls.js";
import { getInternals, type Clerk } from "../../../clerk/clerk.js";
import { ClerkError } from "../../../clerk/clerkError.js";
import { Namespace } from "../../../clerk/namespace.js";
import { RaftServerRpcUtil } from "../../../clerk/raftServerRpcUtil.js";
import { cron, listQueues, Queue, type Job } from "../../../clerk/recipes/index.js";
import { startNode } from "../../../embed/index.js";
import { OperationKind, type KvReply } from "../../../proto/keyValue.js";
import { eventually } from "../../support/eventually.js";
import { ManualClock } from "../../support/manualClock.js";
import { mprpcScript } from "../../support/processCluster.js";
import { execute } from "../../support/subprocess.js";
import { tempDir } from "../../support/tempDir.js";
import { collectErrors, connectFragile, startCluster } from "./support.js";

async function waitForCounts(queue: Pick<Queue, "counts">, expected: object = {}): Promise<void> {
  const wanted = Object.entries({ waiting: 0, delayed: 0, active: 0, dead: 0, ...expected });
  await eventually(JSON.stringify(expected), async () => {
    const counts: Record<string, unknown> = { ...(await queue.counts()) };
    return wanted.every(([name, count]) => counts[name] === count);
  });
}

function fill(queue: Queue<number>, count: number): Promise<string[]> {
  return Promise.all(Array.from({ length: count }, (_, at) => queue.enqueue(at)));
}

/** Ends the leases of a Clerk without notice to its workers, as a crash does. Never resolves. */
async function crash(clerk: Clerk, survivor: Clerk): Promise<never> {
  const { calls, leases } = getInternals(clerk);
  const operations = leases.ids.map((lease) => ({ kind: OperationKind.revoke, lease }));
  calls.close();
  await getInternals(survivor).calls.write("revoke", { operations });
  return new Promise(() => {});
}

test("jobs run oldest first, delayed ones when they are due, and an idle queue reads nothing", async () => {
  const cluster = await startCluster();
  const queue = new Queue<number>(cluster.clerk(), "q");
  const seen: number[] = [];
  await queue.enqueue(-1, { delayMs: 3_600_000 });
  await fill(queue, 5);
  queue.work(({ message }) => seen.push(message));
  await waitForCounts(queue, { delayed: 1, workers: 1 });
  const read = vi.spyOn(Calls.prototype, "read");
  onTestFinished(() => read.mockRestore());
  for (let count = 0; count < 10; count++) await cluster.advanceTime(120_000);
  expect(read.mock.calls.length).toBeLessThan(4);
  expect(seen).toEqual([0, 1, 2, 3, 4]);
  await cluster.advanceTime(3_600_000);
  await waitForCounts(queue);
  expect(seen).toEqual([0, 1, 2, 3, 4, -1]);
});

test("30 workers share the jobs, each within its concurrency, with a few requests per job", async () => {
  const cluster = await startCluster();
  const queue = new Queue<number>(cluster.clerk(), "q");
  const seen: number[] = [];
  const workers = Array.from({ length: 30 }, () => {
    const [load, clerk] = [{ now: 0, peak: 0 }, cluster.clerk()];
    const handle = async ({ message, commit }: Job<number>): Promise<void> => {
      load.peak = Math.max(load.peak, ++load.now);
      seen.push(message);
      await commit(clerk.transaction());
      await new Promise((resolve) => setTimeout(resolve, 30));
      load.now--;
    };
    new Queue<number>(clerk, "q").work(handle, { concurrency: 2, ttlMs: 120_000 });
    return load;
  });
  await waitForCounts(queue, { workers: 30 });
  const write = vi.spyOn(Calls.prototype, "write");
  onTestFinished(() => write.mockRestore());
  await fill(queue, 600);
  await waitForCounts(queue);
  expect([seen.length, new Set(seen).size]).toEqual([600, 600]);
  expect(workers.filter(({ peak }) => peak < 1 || peak > 2)).toEqual([]);
  // A job is enqueued, claimed and acknowledged. The rest are claims that another worker has won.
  expect(write.mock.calls.length).toBeLessThanOrEqual(7 * 600);
});

test("a failing job backs off, becomes a dead letter, and can be retried", async () => {
  const cluster = await startCluster();
  const queue = new Queue<string>(cluster.clerk(), "q");
  const { errors, onError } = collectErrors();
  const handle = ({ attempt }: Job<string>): void => {
    if (errors.length < 3) throw new Error(`attempt ${attempt}`);
  };
  queue.work(handle, { maxAttempts: 3, backoffMs: 3_600_000, onError });
  const id = await queue.enqueue("mail");
  for (const attempts of [1, 2]) {
    await waitForCounts(queue, { delayed: 1 });
    expect(errors).toHaveLength(attempts);
    await cluster.advanceTime(1.5 * attempts * 3_600_000);
  }
  await waitForCounts(queue, { dead: 1 });
  expect((await queue.deadLetters().next()).value).toEqual({
    id,
    message: "mail",
    attempts: 3,
    error: expect.stringMatching(/attempt 3\n.*queue.slow.test.ts/),
  });
  await eventually("the warning", async () => errors.length === 3);
  expect(errors.map((it) => /dead letter.*queue retry/.test(it))).toEqual([false, false, true]);
  expect(await queue.enqueue("again", { id })).toBeUndefined();
  expect([await queue.retry(id), await queue.retry(id)]).toEqual([true, false]);
  await waitForCounts(queue);
});

test("the job of a paused worker passes on, and only one transaction takes effect", async () => {
  const cluster = await startCluster();
  const [fragile, clerk] = [await connectFragile(cluster), cluster.clerk()];
  const queue = new Queue(clerk, "q");
  await queue.enqueue("pay");
  const stale = await new Promise<Job<unknown>>((resolve) => {
    new Queue(fragile.clerk, "q").work((job) => new Promise(() => resolve(job)), { onError() {} });
  });
  queue.work((job) =>
    job.commit(clerk.transaction().add("paid", 1).put("attempt", `${job.attempt}`)),
  );
  fragile.cut();
  await cluster.advanceTime(60_000);
  await waitForCounts(queue);
  fragile.heal();
  expect((await stale.commit(fragile.clerk.transaction().add("paid", 1))).ok).toBe(false);
  expect(await clerk.getMany(["paid", "attempt"])).toEqual(["1", "2"]);
  await eventually("the abort", async () => stale.signal.aborted);
});

test("a job that ends every worker becomes a dead letter", async () => {
  const cluster = await startCluster();
  const queue = new Queue(cluster.clerk(), "q");
  await queue.enqueue("poison");
  let deliveries = 0;
  for (let count = 0; count < 7; count++) {
    const clerk = cluster.clerk();
    new Queue(clerk, "q").work(() => (deliveries++, crash(clerk, cluster.clerk())), {
      onError() {},
    });
  }
  await waitForCounts(queue, { dead: 1 });
  expect(deliveries).toBe(2);
});

test("a failed check neither enqueues nor acknowledges", async () => {
  const clerk = (await startCluster()).clerk();
  const queue = new Queue<string>(clerk, "q");
  for (const message of ["first", "duplicate"])
    await queue
      .enqueueIn(clerk.transaction().check("order", null).put("order", ""), message)
      .commit();
  queue.work((job) => job.commit(clerk.transaction().check("order", null)), {
    maxAttempts: 1,
    onError() {},
  });
  await waitForCounts(queue, { dead: 1 });
  expect((await queue.deadLetters().next()).value).toMatchObject({ message: "first" });
});

test("a job can't commit writes that would happen without its acknowledgment", async () => {
  const clerk = (await startCluster()).clerk();
  const queue = new Queue(clerk, "q");
  await queue.enqueue("");
  const transaction = clerk
    .transaction()
    .check("x", 1)
    .otherwise((steps) => steps.add("x", 1));
  queue.work((job) => job.commit(transaction), { maxAttempts: 1, onError() {} });
  await waitForCounts(queue, { dead: 1 });
  expect(await clerk.has("x")).toBe(false);
});

test("stopping during an outage still waits for the handler", async () => {
  const { clerk, cut } = await connectFragile(await startCluster());
  const queue = new Queue(clerk, "q");
  const events: string[] = [];
  await queue.enqueue("");
  const handle = async ({ signal }: Job<unknown>): Promise<void> => {
    events.push("started");
    await once(signal, "abort");
    await new Promise((resolve) => setTimeout(resolve, 3_000));
    events.push("finished");
  };
  const task = queue.work(handle, { ttlMs: 2_000, onError() {} });
  await eventually("the job", async () => events.length > 0);
  cut();
  await task.stop();
  expect(events).toEqual(["started", "finished"]);
});

test("chained jobs take effect exactly once across a failover", async () => {
  const cluster = await startCluster({ nodes: 3 });
  const clerk = cluster.clerk();
  const queue = new Queue<number>(clerk, "q");
  const handle = ({ message, commit }: Job<number>) => {
    const transaction = clerk.transaction().add("total", 1);
    return commit(message < 950 ? queue.enqueueIn(transaction, message + 50) : transaction);
  };
  await fill(queue, 50);
  const leader = await cluster.leader();
  queue.work(handle, { concurrency: 8 });
  await eventually("some jobs", () => clerk.has("total"));
  await cluster.crash(leader);
  await waitForCounts(queue);
  expect(await clerk.get("total")).toBe("1000");
});

test("stopping waits for running jobs, takes no more, and gives up after its timeout", async () => {
  const cluster = await startCluster();
  const queue = new Queue<number>(cluster.clerk(), "q");
  const running: { job: Job<number>; finish: (value?: unknown) => void }[] = [];
  await fill(queue, 5);
  const task = queue.work((job) => new Promise((finish) => running.push({ job, finish })), {
    concurrency: 2,
    stopTimeoutMs: 3_600_000,
    timeoutMs: Infinity,
  });
  await eventually("two jobs", async () => running.length === 2);
  const stopped = task.stop();
  running[0]!.finish();
  await waitForCounts(queue, { waiting: 3, active: 1 });
  expect(running.map(({ job }) => job.signal.aborted)).toEqual([false, false]);
  await cluster.advanceTime(3_600_000);
  await stopped;
  expect(running[1]!.job.signal.aborted).toBe(true);
  const seen: number[][] = [];
  queue.work(({ message, attempt }) => seen.push([message, attempt]));
  await waitForCounts(queue);
  expect(seen).toEqual([
    [1, 1],
    [2, 1],
    [3, 1],
    [4, 1],
  ]);
});

test("a run that a stop has abandoned can't commit", async () => {
  const clerk = (await startCluster()).clerk();
  const queue = new Queue<number>(clerk, "q");
  await fill(queue, 1);
  const runs: Job<number>[] = [];
  const task = queue.work((job) => new Promise(() => runs.push(job)), { stopTimeoutMs: 0 });
  const job = await eventually("the run", async () => runs[0]);
  await task.stop();
  expect((await job.commit(clerk.transaction().put("late", ""))).ok).toBe(false);
  await waitForCounts(queue, { waiting: 1 });
});

test("a backlog of large messages that has filled the store can be drained", async () => {
  const clerk = (await startCluster({ settings: { maxDataBytes: 2 ** 24 } })).clerk();
  const queue = new Queue<string>(clerk, "q");
  await expect(queue.enqueue("x".repeat(2 ** 18))).rejects.toMatchObject({ code: "TOO_LARGE" });
  const enqueueForever = async (): Promise<never> => {
    for (;;) await queue.enqueue('"'.repeat(2 ** 17 - 1));
  };
  await expect(enqueueForever()).rejects.toMatchObject({ code: "STORE_FULL" });
  const jobs = clerk.reserved("queues/q/messages/");
  const { key, value, revision } = (await jobs.list(undefined, { limit: 1 }).toArray())[0]!;
  const copy = jobs
    .transaction()
    .check(key, revision)
    .delete(key)
    .put("copy", value)
    .put(key, value);
  await expect(copy.commit()).rejects.toMatchObject({ code: "STORE_FULL" });
  queue.work((job) => job.commit(clerk.transaction().add(job.id, 1)), {
    concurrency: 64,
    maxAttempts: 1,
  });
  await waitForCounts(queue);
});

test("counts succeeds although the history is compacted between its requests", async () => {
  const clerk = (await startCluster({ settings: { maxDataBytes: 2 ** 24 } })).clerk();
  const queue = new Queue<number>(clerk, "q");
  await fill(queue, 3);
  const count = vi.spyOn(Namespace.prototype, "count");
  onTestFinished(() => count.mockRestore());
  count.mockImplementationOnce(async function (this: Namespace, range, options) {
    // The loop ends when the count fails with COMPACTED.
    for (;;) {
      await clerk.put("other", "x".repeat(2 ** 19));
      await this.count(range, options);
    }
  });
  expect(await queue.counts()).toEqual({ waiting: 3, delayed: 0, active: 0, dead: 0, workers: 0 });
  await expect(count.mock.results[0]!.value).rejects.toMatchObject({ code: "COMPACTED" });
});

test("a schema checks both ends, and the commands show and repair the result", async () => {
  const dataDir = tempDir();
  const node = await startNode({ dataDir });
  onTestFinished(() => node.close());
  const app = node.clerk.namespace("app/");
  const cli = async (...args: string[]): Promise<string> =>
    (await execute(process.execPath, [mprpcScript, ...args, "-f", dataDir, "--namespace", "app/"]))
      .stdout;
  const queue = new Queue(app, "q", z.number());
  await expect(queue.enqueue("1" as never)).rejects.toMatchObject({ code: "INVALID_ARGUMENT" });
  const [id] = await Promise.all(
    ["q", "q", "q-2", "q0"].map((name) => new Queue(app, name).enqueue("text")),
  );
  const worker = queue.work(() => {}, { maxAttempts: 1, onError() {} });
  cron(app, "report", "0 3 * * *", () => {});
  await waitForCounts(queue, { dead: 2 });
  await worker.stop();
  expect((await listQueues(app)).sort()).toEqual(["q", "q-2", "q0"]);
  expect(await cli("queue", "list")).toMatch(/^q +0 +0 +0 +2 +0$/m);
  expect(await cli("queue", "dead", "q")).toContain(id);
  expect(await cli("queue", "discard", "q", id!)).toBe("discarded: 1\n");
  expect(await cli("queue", "retry", "q", "--all")).toBe("retried: 1\n");
  await waitForCounts(queue, { waiting: 1 });
  expect(await cli("cron")).toMatch(/report +0 3 \* \* \* \(UTC\) +\S+T03:00:00Z/);
});

/** Starts a worker whose handlers ignore their signals, and return when the test says so. */
function workManually(queue: Queue<number>, options: Parameters<Queue["work"]>[1] = {}) {
  const runs: (Job<number> & { finish(): void })[] = [];
  // Spreading the job would read its signal.
  const handle = (job: Job<number>) =>
    new Promise<void>((finish) => runs.push(Object.assign(job, { finish })));
  const task = queue.work(handle, { onError() {}, ...options });
  const started = (count: number) => eventually(`${count} runs`, async () => runs.length === count);
  return { runs, task, started };
}

test("a run that times out can't commit, and frees its slot", async () => {
  const cluster = await startCluster();
  const clerk = cluster.clerk();
  const queue = new Queue<number>(clerk, "q");
  await fill(queue, 2);
  const { runs, started } = workManually(queue, { maxAttempts: 1 });
  await started(1);
  // This commit is sent before the worker can store the timeout.
  const immediate = new Promise((resolve) => {
    runs[0]!.signal.addEventListener("abort", () => resolve(runs[0]!.commit(clerk.transaction())));
  });
  await cluster.advanceTime(3_600_000);
  expect(await immediate).toMatchObject({ ok: false });
  await waitForCounts(queue, { dead: 1, active: 1 });
  expect((await runs[0]!.commit(clerk.transaction())).ok).toBe(false);
  await started(2);
  expect(runs.map(({ signal }) => signal.aborted)).toEqual([true, false]);
});

test("a job that is still running after an outage passes on without a loss", async () => {
  const cluster = await startCluster();
  const { clerk, cut, heal } = await connectFragile(cluster);
  const queue = new Queue<number>(cluster.clerk(), "q");
  await fill(queue, 1);
  const first = workManually(new Queue<number>(clerk, "q"), { ttlMs: 3_000 });
  await first.started(1);
  cut();
  await eventually("the end of the lease", async () => first.runs[0]!.signal.aborted);
  heal();
  await clerk.put("reconnected", "");
  const second = workManually(queue, {});
  await second.started(1);
  expect(second.runs[0]!.attempt).toBe(1);
});

test("a late acknowledgment counts, but not for a newer job with the same ID", async () => {
  const cluster = await startCluster();
  const fragile = await connectFragile(cluster);
  const queue = new Queue<number>(cluster.clerk(), "q");
  const [, id] = await fill(queue, 2);
  const { runs, started } = workManually(new Queue(fragile.clerk, "q"), { concurrency: 2 });
  await started(2);
  fragile.cut();
  await cluster.advanceTime(60_000);
  await waitForCounts(queue, { waiting: 2 });
  await queue.cancel(id!);
  await queue.enqueue(7, { id });
  for (const run of runs) run.finish();
  fragile.heal();
  await started(3);
  await waitForCounts(queue, { active: 1 });
  expect(runs.map(({ message }) => message)).toEqual([0, 1, 7]);
});

test.each(["claim", "handler"])("a close during the first %s charges no job", async (moment) => {
  const cluster = await startCluster();
  const [queue, closing] = [new Queue<number>(cluster.clerk(), "q"), cluster.clerk()];
  const options = { concurrency: 4, maxAttempts: 1, onError() {} };
  await fill(queue, 4);
  if (moment === "claim")
    interceptClaim(closing, (reply) =>
      Promise.resolve()
        .then(() => void closing.close())
        .then(() => reply),
    );
  new Queue(closing, "q").work(() => new Promise(() => void closing.close()), options);
  await once(closing.closed, "abort");
  await closing.close();
  const { runs, started } = workManually(queue, options);
  await started(4);
  expect(runs.map(({ attempt }) => attempt)).toEqual([1, 1, 1, 1]);
});

/** Replaces the result of the Clerk's first claim, which has been sent by then. */
function interceptClaim(clerk: Clerk, change: (reply: Promise<KvReply>) => Promise<KvReply>): void {
  const { calls } = getInternals(clerk);
  const write = calls.write.bind(calls);
  calls.write = (name, steps, options) => {
    if (steps.otherwise === undefined) return write(name, steps, options);
    calls.write = write;
    return change(write(name, steps, options));
  };
}

test("a worker finds its own claim if a full store has rejected the retry of it", async () => {
  const clerk = (await startCluster()).clerk();
  const queue = new Queue<number>(clerk, "q");
  await fill(queue, 1);
  const rejection = new ClerkError("STORE_FULL", "", { mayHaveHappened: true });
  interceptClaim(clerk, (reply) => reply.then(() => Promise.reject(rejection)));
  const attempts: number[] = [];
  queue.work(({ attempt }) => attempts.push(attempt));
  await waitForCounts(queue);
  expect(attempts).toEqual([1]);
});

test.each([
  ["while it was stopping", 1],
  ["without warning", 2],
])(
  "the jobs of a worker that was killed %s restart together, in attempt %i",
  async (_, expected) => {
    const cluster = await startCluster();
    const [queue, doomed] = [new Queue<number>(cluster.clerk(), "q"), cluster.clerk()];
    await fill(queue, 10);
    const first = workManually(new Queue(doomed, "q"), { concurrency: 3 });
    await first.started(3);
    if (expected === 1) void first.task.stop();
    await doomed.put("still connected", "");
    void crash(doomed, cluster.clerk());
    await waitForCounts(queue, { waiting: 10 });
    const { runs, started } = workManually(queue, { concurrency: 4 });
    await started(4);
    const attempts = Object.fromEntries(runs.map(({ message, attempt }) => [message, attempt]));
    expect(attempts).toEqual({ 0: expected, 1: expected, 2: expected, 3: 1 });
  },
);

test.each([
  ["returns at once", () => {}],
  ["waits for a timer", () => new Promise((resolve) => setTimeout(resolve, 1))],
])("a backlog takes one request per job if the handler %s", async (_, handler) => {
  const queue = new Queue<number>((await startCluster()).clerk(), "q");
  await fill(queue, 300);
  const requests = vi.spyOn(RaftServerRpcUtil.prototype, "call");
  onTestFinished(() => requests.mockRestore());
  await new Promise<void>((resolve) =>
    queue.work(({ message }) => (message < 299 ? handler() : resolve())),
  );
  const calls = requests.mock.calls.filter(([{ name }]) => /^(Read|Write)/.test(name));
  expect(calls.length).toBeLessThanOrEqual(1.1 * 300);
});

test.each([60_000, -60_000])(
  "in a full store, failures and rejected commits wait uncharged, and block no other job (the clock moves by %i ms)",
  async (ms) => {
    const cluster = await startCluster({ settings: { maxDataBytes: 2 ** 16 } });
    const clock = new ManualClock("2030-01-01");
    const { clerk } = await connectFragile(cluster, { clock });
    const queue = new Queue<number>(clerk, "q");
    await fill(queue, 3);
    await clerk.put("ballast", "x".repeat(2 ** 17));
    const seen: number[] = [];
    const handle = async ({ message, commit }: Job<number>): Promise<void> => {
      seen.push(message);
      if (message === 0) throw new Error("failed");
      if (message === 1) await commit(clerk.transaction().put("result", "x".repeat(5_000)));
    };
    queue.work(handle, { maxAttempts: 1, onError() {} });
    await waitForCounts(queue, { waiting: 2 });
    await clerk.delete("ballast");
    expect(seen).toEqual([0, 1, 2]);
    clock.advance(ms);
    await waitForCounts(queue, { dead: 1 });
    expect(await clerk.has("result")).toBe(true);
  },
);

test("a commit that a full store has rejected is not charged once there is space", async () => {
  const clerk = (await startCluster({ settings: { maxDataBytes: 2 ** 16 } })).clerk();
  const queue = new Queue<number>(clerk, "q");
  await fill(queue, 1);
  await clerk.put("ballast", "x".repeat(2 ** 17));
  const attempts: number[] = [];
  const handle = async ({ attempt, commit }: Job<number>) => {
    attempts.push(attempt);
    try {
      await commit(clerk.transaction().put("result", "x".repeat(5_000)));
    } finally {
      await clerk.delete("ballast");
    }
  };
  queue.work(handle, { onError() {} });
  await waitForCounts(queue);
  expect(attempts).toEqual([1, 1]);
});

test("a long backlog runs in order, despite corrupt keys and a producer whose clock is ahead", async () => {
  const cluster = await startCluster();
  const { clerk } = await connectFragile(cluster, { clock: new ManualClock("2200-01-01") });
  const ids = await fill(new Queue(clerk, "q"), 1_200);
  const keys = clerk.reserved("queues/q/");
  for (const key of ["due/now-", "due/x", `messages/${ids[0]}`, `records/${ids[2]}`])
    await keys.put(key, Uint8Array.of(255));
  await keys.delete(`messages/${ids[1]}`);
  const seen: number[] = [];
  const options = { concurrency: 64, onError() {} };
  new Queue<number>(cluster.clerk(), "q").work(({ message }) => seen.push(message), options);
  await eventually("all valid jobs", async () => seen.length === 1_198);
  expect(seen).toEqual([...ids.keys()].slice(2));
});

test("a job whose worker has vanished maxLosses times is not run again", async () => {
  const cluster = await startCluster();
  const queue = new Queue<string>(cluster.clerk(), "q");
  await queue.enqueue("poison");
  for (let losses = 0; losses < 2; losses++) {
    const { clerk, cut } = await connectFragile(cluster);
    const options = { ttlMs: 600_000, onError() {} };
    await new Promise((started) => {
      new Queue(clerk, "q").work(({ signal }) => (started(null), once(signal, "abort")), options);
    });
    cut();
    await cluster.advanceTime(2 * options.ttlMs);
  }
  const next = new Promise((resolve) => {
    queue.work(() => resolve("a third run"), { onDeadLetter: resolve, onError() {} });
  });
  expect(await next).toMatchObject({ message: "poison", attempts: 2 });
});

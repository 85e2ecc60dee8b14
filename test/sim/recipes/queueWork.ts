import { ClerkError } from "../../../clerk/clerkError.js";
import { Queue, UnrecoverableError, type Job } from "../../../clerk/recipes/index.js";
import { getErrorCode } from "../../../lib/errors.js";
import type { AppProcess } from "./appProcess.js";
import { patiently, slackMs, timeoutMs, ttlMs, type RecipeContext } from "./context.js";
import {
  isEntitled,
  JobHistory,
  type Behavior,
  type JobRecord,
  type JobRun,
  type Limits,
} from "./jobHistory.js";

/** There are few, so that they collide. */
const callerIds = ["a", "a/b", "é"];
const behaviors: readonly Behavior[] = [
  "works",
  "is slow",
  "is slow",
  "throws",
  "throws",
  "gives up",
  "hangs",
  "ignores",
];
/** How long a handler takes to clean up after its signal is aborted. */
const cleanupMs = 100;

/** A producer, and workers whose handlers misbehave. `JobHistory` judges what they observe. */
export class QueueWork {
  readonly #context: RecipeContext;
  readonly #producer: AppProcess;
  readonly #queue: Queue<string>;
  readonly #limits: Limits;
  readonly history: JobHistory;

  constructor(context: RecipeContext, producer: AppProcess) {
    const { prng } = context;
    this.#context = context;
    this.#producer = producer;
    this.#queue = new Queue(producer.clerk, "jobs");
    this.#limits = {
      concurrency: prng.pick([1, 2, 4]),
      maxAttempts: prng.pick([1, 2, 4]),
      maxLosses: prng.pick([1, 2, 2, 3]),
      backoffMs: prng.pick([10, 300]),
    };
    this.history = new JobHistory(context, this.#limits);
  }

  // --- the producer

  async produce(): Promise<void> {
    const { prng } = this.#context;
    while (!this.#context.isHealed) {
      const id = prng.chance(0.5) ? prng.pick(callerIds) : undefined;
      await (id !== undefined && prng.chance(0.4) ? this.#cancel(id) : this.#enqueue(id));
      if (prng.chance(0.3)) await this.#cancelByForce(id);
      await this.#producer.sleep(prng.between(0, prng.pick([10, 3_000])));
    }
  }

  async #enqueue(id: string | undefined): Promise<void> {
    const { prng, check, count, trace } = this.#context;
    const delayMs = prng.pick([0, 0, 1_500]);
    const record = this.#drawJob(id, delayMs);
    const { message } = record;
    try {
      if (id === undefined) {
        await this.#queue.enqueue(message, { delayMs, ...patiently });
        record.state = "stored";
      } else {
        const { before, after } = await this.#observe(
          id,
          (transaction) => void this.#queue.enqueueIn(transaction, message, { id, delayMs }),
        );
        check(after === (before ?? record), `${message} was not deduplicated correctly`);
        record.state = before === undefined ? "stored" : "absent";
        if (before !== undefined) count("duplicate ID");
      }
    } catch (error) {
      if (getErrorCode(error) !== "STORE_FULL") throw error;
      if (!(error as ClerkError).mayHaveHappened) record.state = "absent";
      count("enqueue rejected");
    }
    trace("enqueue", message, record.state);
  }

  async #cancel(id: string): Promise<void> {
    const { check, count, profile } = this.#context;
    const { before, after } = await this.#observe(id, (it) =>
      this.#queue.cancelIn(it, id, patiently),
    );
    if (before === undefined || after !== undefined) return;
    count("job canceled", before.message);
    if (profile !== "all")
      check(!before.runs.some(isEntitled), `${before.message} was canceled while it was running`);
    before.state = "absent";
  }

  /** Cancels the latest job or a running one, just as it ends if that is soon. Only this producer enqueues, so an ID keeps its job meanwhile. */
  async #cancelByForce(latestId: string | undefined): Promise<void> {
    const { prng, clock, check, count } = this.#context;
    await this.#producer.sleep(prng.between(0, 20));
    const id = latestId ?? prng.pick([...callerIds.slice(0, 1), ...this.history.listRunningIds()]);
    const before = await this.#queue.get(id, patiently);
    if (before === undefined) return;
    const record = this.history.jobs.get(before.message as string)!;
    const leftMs = (record.runs.at(-1)?.plannedEndMs ?? 0) - clock.now;
    if (leftMs > 0 && leftMs < slackMs)
      await this.#producer.sleep(Math.max(0, leftMs - prng.between(0, 10)));
    record.isForced = true;
    const isCanceled = await this.#queue.cancel(id, { force: true, ...patiently });
    if (isCanceled) this.history.remove(record);
    const after = await this.#queue.get(id, patiently);
    check(
      after === undefined || (after.state === "dead" && !isCanceled),
      `${record.message} has survived a forced cancel`,
    );
    if (before.state !== "active") return;
    count(isCanceled ? "active job canceled" : "forced cancel too late", record.message);
    if (!isCanceled || !callerIds.includes(id)) return;
    count("canceled ID reused");
    await this.#enqueue(id);
  }

  /** Returns the job with an ID before and after a change. It assumes only that the messages are stored as text. */
  async #observe(id: string, change: (transaction: Parameters<Queue["cancelIn"]>[0]) => unknown) {
    const transaction = this.#producer.clerk
      .reserved("queues/")
      .transaction()
      .readRange({ prefix: "jobs/" });
    await change(transaction);
    const { ok, reads } = await transaction.readRange({ prefix: "jobs/" }).commit(patiently);
    if (!ok) return {};
    const [before, after] = reads.map((entries) => {
      const text = entries.map(({ value }) => value).join();
      return this.history.jobs.get(new RegExp(`<${id}#\\d+>`).exec(text)?.[0] ?? "");
    });
    return { before, after };
  }

  #drawJob(id = "", delayMs: number): JobRecord {
    const { prng, profile } = this.#context;
    const { jobs } = this.history;
    const canKill = profile === "deaths" || profile === "all";
    const draw = (): Behavior =>
      canKill && prng.chance(0.2) ? prng.pick(["kills", "kills", "blocks"]) : prng.pick(behaviors);
    const record: JobRecord = {
      message: `<${id}#${jobs.size}>`,
      script: prng.pick<Behavior[]>([
        ["works"],
        [draw()],
        [draw(), "works"],
        [draw(), draw(), "works"],
      ]),
      commits: prng.chance(0.5),
      dueMs: delayMs && this.#producer.clerk.clock.now() + delayMs,
      state: "unknown",
      runs: [],
      notifications: 0,
    };
    jobs.set(record.message, record);
    return record;
  }

  // --- the workers

  startWorker(app: AppProcess, onError: (error: Error) => void): { stop(): Promise<void> } {
    const { check, clock } = this.#context;
    const task = new Queue<string>(app.clerk, "jobs").work((job) => this.#handle(app, job), {
      ...this.#limits,
      ttlMs,
      timeoutMs,
      stopTimeoutMs: 300,
      onError,
      onDeadLetter: ({ message }) => void this.history.jobs.get(message as string)!.notifications++,
    });
    const stop = async (): Promise<void> => {
      await task.stop();
      if (this.#context.profile !== "restarts") return;
      for (const { abortedMs = Infinity, job } of this.history.getRunning(app))
        check(clock.now - abortedMs >= cleanupMs, `stop() did not wait for ${job.message}`);
    };
    return { stop };
  }

  async #handle(app: AppProcess, job: Job<string>): Promise<void> {
    if (app.isDead) return;
    const { clock, count, trace } = this.#context;
    const { script, runs, commits } = this.history.jobs.get(job.message)!;
    const planned = script[runs.length] ?? script.at(-1)!;
    // A backlog of long runs would take most of the simulation's time.
    const isLong = ["is slow", "hangs", "ignores"].includes(planned);
    const behavior = isLong && this.#context.isHealed ? "works" : planned;
    count(`job ${behavior}`, app.name, job.message, job.attempt);
    const run = this.history.start(app, job);
    try {
      await this.#behave(run, behavior);
      if (commits) await this.#commit(run);
      else run.outcome = "returned";
    } finally {
      run.endedMs = clock.now;
      trace(app.name, job.message, run.outcome ?? "not committed");
    }
  }

  async #behave(run: JobRun, behavior: Behavior): Promise<void> {
    const { prng, kill, check, count } = this.#context;
    const { app, job } = run;
    switch (behavior) {
      case "works":
        return this.#work(run, prng.between(0, 50));
      case "is slow":
        await this.#work(run, prng.between(0, timeoutMs - slackMs));
        if (job.signal.aborted) count("job outlives its claim");
        return;
      case "throws":
      case "gives up": {
        run.outcome = behavior === "throws" ? "threw" : "gave up";
        const error = new (behavior === "throws" ? TypeError : UnrecoverableError)("bug");
        throw Object.assign(error, { stack: `${String(error)}\n    at handler` });
      }
      case "hangs":
        await app.sleep(Infinity, job.signal);
        await app.sleep(cleanupMs);
        run.outcome = "aborted";
        throw job.signal.reason;
      case "ignores":
        // Just after the timeout, the worker has not yet released the claim.
        await app.sleep(timeoutMs + prng.pick([2, 3_000]));
        return check(job.signal.aborted, `${job.message} did not time out`);
      case "blocks":
        run.outcome = "lost";
        app.pause(ttlMs + slackMs);
        await app.sleep(0);
        check(
          job.signal.aborted,
          `${job.message} has blocked for longer than its lease, but is not aborted`,
        );
        throw new Error("bug");
      case "kills":
        run.outcome = "lost";
        kill(app);
        return app.sleep(0);
    }
  }

  #work(run: JobRun, ms: number): Promise<void> {
    run.plannedEndMs = this.#context.clock.now + ms;
    return run.app.sleep(ms);
  }

  async #commit(run: JobRun): Promise<void> {
    const { clock, check, count } = this.#context;
    const { app, job, startedMs } = run;
    // At the end of a pause, a handler may finish before the overdue timer fires.
    const isLate = clock.now - startedMs > timeoutMs + 1 && app.hasRunFor(0);
    if (isLate) count("late commit");
    const transaction = app.clerk.transaction().add(`effects/${job.message}`, 1);
    // A full store rejects a commit only if it adds more than the acknowledgment frees.
    if (this.#context.profile === "full") transaction.append("results", "x".repeat(700));
    try {
      const { ok } = await job.commit(transaction);
      check(!(ok && isLate), `${job.message} was committed after its timeout`);
      if (ok) run.outcome = "committed";
      else if (this.history.jobs.get(job.message)!.state === "removed")
        count("commit after cancel");
    } catch (error) {
      if (error instanceof ClerkError && error.code === "STORE_FULL") {
        run.outcome = "store full";
        count("commit rejected");
      }
      throw error;
    }
  }

  // --- after the faults

  /** Whether every job has started, which needs no space. */
  get haveAllStarted(): boolean {
    return [...this.history.jobs.values()].every(
      ({ state, runs }) => state !== "stored" || runs.length > 0,
    );
  }

  /** Waits for all jobs, retries or discards the dead letters, and checks that no job was lost. */
  async drain(): Promise<void> {
    const { prng, check, count } = this.#context;
    await this.#waitUntilIdle();
    const dead = [];
    for await (const letter of this.#queue.jobs("dead")) dead.push(letter);
    for (const { id, message, error } of dead) {
      const record = this.history.jobs.get(message as string)!;
      count("dead letter", record.message);
      this.history.checkDeadLetter(record.message, error);
      const retries = prng.chance(0.5);
      Object.assign(record, { script: ["works"], runs: [], state: retries ? "stored" : "absent" });
      check(await this.#queue[retries ? "retry" : "discard"](id), `${record.message} has vanished`);
    }
    await this.#waitUntilIdle();
    const effects = await this.#producer.clerk.json<number>("effects/").list().toArray();
    for (const record of this.history.jobs.values())
      this.history.checkGone(record, effects.find(({ key }) => key === record.message)?.value ?? 0);
  }

  async #waitUntilIdle(): Promise<void> {
    for (;;) {
      const { waiting, delayed, active } = await this.#queue.counts();
      if (waiting + delayed + active === 0) return;
      await this.#producer.sleep(2 * slackMs);
    }
  }
}

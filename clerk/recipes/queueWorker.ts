import { setMaxListeners } from "node:events";
import { anyAborted } from "../../lib/abortListeners.js";
import { getErrorCode } from "../../lib/errors.js";
import { yieldToEventLoop } from "../../lib/timers.js";
import { checkInteger, invalidArgument } from "../clerkError.js";
import type { CallOptions, KeyValue, Lease, Transaction, TransactionResult } from "../index.js";
import { getDelayedKey, move, type QueueKeys, type StoredJob } from "./queueKeys.js";
import { summarize, Wakeup, type LeasedTaskOptions, type Task, tryCleanup } from "./task.js";

/** Options of `Queue.work`. */
export interface WorkOptions extends LeasedTaskOptions {
  /** How many jobs this worker runs at once. Default: 1. */
  readonly concurrency?: number | undefined;
  /** A job becomes a dead letter when the handler has thrown this many times. Default: 5. */
  readonly maxAttempts?: number | undefined;
  /** The delay before the first retry, in milliseconds. It doubles with each further one, up to 4,096 times. Default: 1,000. */
  readonly backoffMs?: number | undefined;
  /** How long `stop` waits for running jobs before it aborts them and passes them on, in milliseconds. Default: 30,000. */
  readonly stopTimeoutMs?: number | undefined;
}

/** One delivery of a message. */
export interface Job<Message> {
  /** The same in each attempt, so it can serve as an idempotency key. */
  readonly id: string;
  /** What was enqueued. */
  readonly message: Message;
  /** Counts from 1. */
  readonly attempt: number;
  /** Aborted before the job passes to another worker (late, if this process is paused). */
  readonly signal: AbortSignal;
  /**
   * Commits a transaction together with the job's acknowledgment, so its operations take effect exactly once. `ok` is false if
   * one of its checks fails, or if the job has passed to another worker. If the handler then returns without a
   * successful commit, the attempt has failed. Call it last, because the worker is then assigned its next job. `otherwise` may only read.
   *
   * ```ts
   * await job.commit(clerk.transaction().add("sent", 1));
   * ```
   */
  commit<In, Out, Reads extends readonly unknown[], Others extends readonly unknown[]>(
    this: void,
    transaction: Transaction<In, Out, Reads, Others>,
    options?: CallOptions,
  ): Promise<TransactionResult<Reads, Others>>;
}

export const workOptionNames = {
  ttlMs: true,
  concurrency: true,
  maxAttempts: true,
  backoffMs: true,
  stopTimeoutMs: true,
} as const;
const maxDoublings = 12;
const maxAcksPerRequest = 1_024;

export function resolveWorkOptions(options: WorkOptions) {
  const {
    concurrency = 1,
    maxAttempts = 5,
    backoffMs = 1_000,
    stopTimeoutMs = 30_000,
    ttlMs,
  } = options;
  checkInteger(concurrency, 1, "concurrency");
  checkInteger(maxAttempts, 1, "maxAttempts");
  checkInteger(backoffMs, 0, "backoffMs");
  checkInteger(stopTimeoutMs, 0, "stopTimeoutMs");
  // A handler that ignores the loss of its lease still takes a slot under the next one.
  return {
    concurrency,
    maxAttempts,
    backoffMs,
    stopTimeoutMs,
    ttlMs,
    running: new Set<string>(),
    finished: new Wakeup(),
  };
}

interface WorkerConfig<Message> extends QueueKeys, ReturnType<typeof resolveWorkOptions> {
  readonly task: Task;
  readonly handler: (job: Job<Message>) => unknown;
  readonly decode: (message: string) => Message;
}

type Entry = KeyValue<StoredJob>;

/** Works under one lease, until that is lost or the task stops. */
export async function runWorker<Message>(config: WorkerConfig<Message>): Promise<void> {
  const { namespace, task, ttlMs, running, finished, concurrency } = config;
  while (running.size >= concurrency && !task.signal.aborted) await finished.wait(task.signal);
  const lease = await namespace.lease({ ttlMs, signal: task.signal, timeoutMs: Infinity });
  const worker = new Worker(config, lease);
  try {
    await worker.receive();
  } catch (error) {
    if (lease.signal.aborted) throw lease.signal.reason;
    if (!task.signal.aborted) throw error;
    await Promise.all([tryCleanup(worker.resign()), waitForJobs(config)]);
  } finally {
    await tryCleanup(lease.revoke());
  }
}

async function waitForJobs<Message>({
  namespace: { clock, closed },
  running,
  finished,
  stopTimeoutMs,
}: WorkerConfig<Message>): Promise<void> {
  const untilMs = clock.now() + stopTimeoutMs;
  while (running.size > 0 && !closed.aborted && clock.now() < untilMs)
    await finished.wait(closed, clock, untilMs);
}

class Worker<Message> {
  readonly #config: WorkerConfig<Message>;
  readonly #lease: Lease;
  readonly #key: string;
  readonly #limits: CallOptions;
  /** The acknowledgments of one tick share a request. */
  #acks: { readonly keys: string[]; readonly done: Promise<unknown> } | undefined;

  constructor(config: WorkerConfig<Message>, lease: Lease) {
    this.#config = config;
    this.#lease = lease;
    this.#key = `workers/${Buffer.from(lease.id).toString("hex")}`;
    this.#limits = { signal: lease.signal, timeoutMs: Infinity };
    setMaxListeners(0, lease.signal);
  }

  /** Announces the worker, and starts the jobs that it is assigned. Ends only with an error. */
  async receive(): Promise<void> {
    const { jobs, task, concurrency, running, finished } = this.#config;
    const signal = anyAborted(task.signal, this.#lease.signal);
    const events = jobs.watchRange({ prefix: `${this.#key}/` }, { signal });
    await this.#announce(concurrency);
    for await (const event of events) {
      if (event.type === "delete") continue;
      const entries =
        event.type === "put"
          ? [event]
          : event.entries.filter((it) => !running.has(toDeliveryId(it)));
      for (const entry of entries) {
        while (running.size >= concurrency && !signal.aborted) await finished.wait(signal);
        this.#lease.signal.throwIfAborted();
        signal.throwIfAborted();
        void this.#run(entry);
      }
    }
  }

  /** Takes no more jobs, and returns those that have not started. */
  async resign(): Promise<void> {
    const { jobs, running } = this.#config;
    await this.#announce(0);
    for await (const entry of jobs.list({ prefix: `${this.#key}/` }, this.#limits))
      if (!running.has(toDeliveryId(entry)))
        await this.#move(entry, `waiting/${entry.value.id}`, entry.value);
  }

  /** With a condition, this counts as a lock, which a full store still accepts. */
  async #announce(concurrency: number): Promise<void> {
    const transaction = this.#config.jobs
      .json<number>()
      .transaction()
      .compare(this.#key, "version", "<", 2);
    await transaction.put(this.#key, concurrency, { lease: this.#lease }).commit(this.#limits);
  }

  async #run(entry: Entry): Promise<void> {
    const { task, running, finished } = this.#config;
    running.add(toDeliveryId(entry));
    try {
      await this.#handle(entry).then(
        (isAcknowledged) => isAcknowledged || this.#acknowledge(entry.key),
        (error: unknown) => this.#fail(entry, error),
      );
    } catch (error) {
      // The job is still assigned. Only the end of the lease passes it on.
      if (!this.#lease.signal.aborted) task.report(error);
      void this.#lease.revoke();
    }
    running.delete(toDeliveryId(entry));
    finished.notify();
  }

  /** Resolves to whether the handler has acknowledged the job itself. */
  async #handle({ key, revision, value }: Entry): Promise<boolean> {
    const [{ jobs, handler, decode }, lease] = [this.#config, this.#lease];
    const commits: Promise<boolean>[] = [];
    await handler({
      id: value.id,
      message: decode(value.message),
      attempt: value.failures + value.losses + 1,
      get signal() {
        return lease.signal;
      },
      commit(transaction, options) {
        if (transaction.writesOtherwise)
          throw invalidArgument(
            "job.commit can't apply the writes in `otherwise` exactly once: remove them",
          );
        transaction.in(jobs).check(key, revision).delete(key);
        const result = transaction.commit(options);
        commits.push(
          result.then(
            ({ ok }) => ok,
            () => false,
          ),
        );
        return result;
      },
    });
    if (commits.length === 0) return false;
    if ((await Promise.all(commits)).includes(true)) return true;
    throw new Error("the job's transaction was not committed");
  }

  #acknowledge(key: string): Promise<unknown> {
    if (this.#acks === undefined || this.#acks.keys.length >= maxAcksPerRequest) {
      const keys: string[] = [];
      this.#acks = { keys, done: yieldToEventLoop().then(() => this.#delete(keys)) };
    }
    this.#acks.keys.push(key);
    return this.#acks.done;
  }

  #delete(keys: readonly string[]): Promise<unknown> {
    this.#acks = undefined;
    const transaction = this.#config.jobs.transaction();
    for (const key of keys) transaction.delete(key);
    return transaction.commit(this.#limits);
  }

  async #fail(entry: Entry, error: unknown): Promise<void> {
    const { task, namespace, maxAttempts, backoffMs } = this.#config;
    const job = { ...entry.value, failures: entry.value.failures + 1 };
    task.report(error, `, job ${job.id}`);
    if (job.failures < maxAttempts) {
      const delayMs = backoffMs * 2 ** Math.min(job.failures - 1, maxDoublings);
      return this.#move(entry, getDelayedKey(job.id, namespace.clock.now() + delayMs), job);
    }
    try {
      await this.#move(entry, `dead/${job.id}`, { ...job, error: summarize(error) });
    } catch (failure) {
      if (getErrorCode(failure) !== "STORE_FULL") throw failure;
      await this.#move(entry, `dead/${job.id}`, job);
    }
  }

  async #move(entry: Entry, to: string, job: StoredJob): Promise<void> {
    await move(this.#config.jobs.transaction(), entry, to, job).commit(this.#limits);
  }
}

function toDeliveryId({ key, revision }: Entry): string {
  return `${key} ${revision}`;
}

import { anyAborted } from "../../lib/abortListeners.js";
import { getErrorCode, isError } from "../../lib/errors.js";
import { sleep, yieldToEventLoop } from "../../lib/timers.js";
import { checkInteger, invalidArgument, processStalled, renewalsFailed } from "../clerkError.js";
import type { CallOptions, Lease, Transaction, TransactionResult } from "../index.js";
import { Backlog, postponeMs } from "./queueBacklog.js";
import { Claim, isFull, unlessFull } from "./queueClaim.js";
import {
  createPosition,
  describeJob,
  getId,
  prefixes,
  type JobInfo,
  type JobRecord,
  type QueueStore,
} from "./queueKeys.js";
import { defaultRunTimeoutMs, startRun, type Run } from "./run.js";
import {
  callSafely,
  checkFunction,
  summarize,
  tryCleanup,
  Wakeup,
  type AnyNamespace,
  type LeasedTaskOptions,
  type Task,
} from "./task.js";

/** Options of `Queue.work`. */
export interface WorkOptions extends LeasedTaskOptions {
  /** How many jobs this worker runs at once. Default: 1. */
  readonly concurrency?: number | undefined;
  /**
   * A job becomes a dead letter when this many runs have failed, timed out or been lost. Default: 20. With the default
   * `backoffMs`, the delays between 20 attempts add up to about 9 hours.
   */
  readonly maxAttempts?: number | undefined;
  /** A job also becomes a dead letter when this many runs were lost, because their worker died or hung. Default: 2. */
  readonly maxLosses?: number | undefined;
  /** A run is aborted and fails after this many milliseconds. At least 1, or Infinity. Default: an hour. */
  readonly timeoutMs?: number | undefined;
  /** Called after this worker has made a job a dead letter. If the process dies in between, the call is never made. */
  readonly onDeadLetter?: ((job: JobInfo) => unknown) | undefined;
  /**
   * The delay before the first retry, in milliseconds. It doubles with each further retry, until it reaches 4,096 times
   * this value. Default: 1,000.
   */
  readonly backoffMs?: number | undefined;
  /**
   * How long `stop` waits for running jobs, in milliseconds. It then aborts them and returns them to the queue.
   * Default: 30,000.
   */
  readonly stopTimeoutMs?: number | undefined;
}

/** One delivery of a message. */
export interface Job<Message> {
  /** The job's ID. It is the same in each attempt, so it can serve as an idempotency key. */
  readonly id: string;
  /** What was enqueued. */
  readonly message: Message;
  /** The number of this attempt, starting at 1. */
  readonly attempt: number;
  /**
   * Aborted when the run exceeds `timeoutMs`, when `stop` has waited for `stopTimeoutMs`, or when the worker loses its
   * lease. A paused process notices the loss only when it resumes. A handler that gives up must throw, because
   * returning means that the job is finished.
   */
  readonly signal: AbortSignal;
  /**
   * Commits a transaction together with the job's acknowledgment, so its operations take effect exactly once. `ok` is
   * false if one of its checks fails, if the run has timed out, if `stop` has given up waiting for it, or if the job has
   * passed to another worker. If the handler then returns without a successful commit, the attempt has failed. The
   * transaction's `otherwise` branch must not write.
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

/** A handler throws this to make its job a dead letter without further attempts. */
export class UnrecoverableError extends Error {
  /** Identifies the error, even if it comes from another copy of this package. */
  override name = "UnrecoverableError";
}

export const workOptionNames = {
  ttlMs: true,
  concurrency: true,
  maxAttempts: true,
  maxLosses: true,
  backoffMs: true,
  timeoutMs: true,
  stopTimeoutMs: true,
  onDeadLetter: true,
} as const;
const maxDoublings = 12;
const maxContention = 256;

export function resolveWorkOptions(options: WorkOptions) {
  const { concurrency = 1, maxAttempts = 20, maxLosses = 2, backoffMs = 1_000, ttlMs } = options;
  const { timeoutMs = defaultRunTimeoutMs, stopTimeoutMs = 30_000, onDeadLetter } = options;
  const counts = { concurrency, maxAttempts, maxLosses };
  for (const [name, count] of Object.entries(counts)) checkInteger(count, 1, name);
  checkInteger(backoffMs, 0, "backoffMs");
  checkInteger(stopTimeoutMs, 0, "stopTimeoutMs");
  if (timeoutMs !== Infinity) checkInteger(timeoutMs, 1, "timeoutMs");
  if (onDeadLetter !== undefined) checkFunction(onDeadLetter);
  return { ...counts, backoffMs, timeoutMs, stopTimeoutMs, ttlMs, onDeadLetter };
}

interface WorkerConfig<Message> extends ReturnType<typeof resolveWorkOptions> {
  readonly namespace: AnyNamespace;
  readonly store: QueueStore;
  readonly task: Task;
  readonly handler: (job: Job<Message>) => unknown;
  readonly decode: (message: string) => Message;
}

/** The results of a run's calls of `job.commit`. They never reject. */
type Commits = Promise<{ readonly ok: boolean; readonly error?: unknown }>[];

export class Worker<Message> {
  readonly #config: WorkerConfig<Message>;
  /**
   * The jobs that count toward `concurrency`, by position. A job stays here from its claim until its outcome is stored,
   * even if the lease expires in between.
   */
  readonly #jobs = new Map<string, Promise<void>>();
  /** The runs that have no outcome yet. */
  readonly #runs = new Map<Claim, Run>();
  /** The runs that have timed out, and whose handlers still have not returned. */
  readonly #hungRuns = new Set<Run>();
  readonly #wakeup = new Wakeup();
  /** Aborts the runs that have started under the current lease. */
  #interrupt = new AbortController();
  #lease: Lease | undefined;
  /**
   * The position of a job whose earlier run was lost, and which may therefore have crashed its worker. It runs alone,
   * so that another crash does not count as a loss for other jobs.
   */
  #suspect: string | undefined;
  #lastTurn: Promise<unknown> = Promise.resolve();
  /**
   * Grows while other workers win the claims, and is 1 without competition. To avoid collisions, a busy worker picks at
   * random among this many jobs. An idle worker waits for up to this many milliseconds before it claims a job, so that
   * its watch can first report what other workers have claimed.
   */
  #contention = 1;

  constructor(config: WorkerConfig<Message>) {
    this.#config = config;
  }

  /** Claims jobs under one lease, until the lease is lost or the task stops. */
  async work(): Promise<void> {
    const { namespace, store, task, ttlMs } = this.#config;
    const lease = await namespace.lease({ ttlMs, signal: task.signal, timeoutMs: Infinity });
    const interrupt = new AbortController();
    lease.signal.addEventListener("abort", () => {
      // If an outage ended the lease, don't count the running jobs as lost. These writes are sent before the lease is
      // revoked.
      if ((lease.signal.reason as Error).cause === renewalsFailed)
        for (const claim of this.#runs.keys())
          claim.unmarkStarted().catch((error: unknown) => this.#report(claim, error));
      interrupt.abort(lease.signal.reason);
    });
    [this.#lease, this.#interrupt] = [lease, interrupt];
    const signal = anyAborted(task.signal, lease.signal);
    const backlog = new Backlog(store, this.#jobs, signal);
    const key = prefixes.workers + Buffer.from(lease.id).toString("hex");
    try {
      // A full store still accepts lock keys. Checking this leased key in the transaction makes it count as one.
      const { revision, reads } = await store
        .transaction()
        .check(key, null)
        .put(key, "", { lease })
        .readRange({ prefix: prefixes.claims })
        .commit({ signal, timeoutMs: Infinity });
      backlog.reset(reads[0] ?? []);
      const following = backlog.follow(revision + 1, this.#wakeup.notify);
      await Promise.all([following, this.#claimJobs(backlog, lease, signal)]);
    } catch (error) {
      // `drain` needs the lease for the running jobs.
      if (task.signal.aborted) return;
      lease.signal.throwIfAborted();
      await tryCleanup(lease.revoke());
      throw error;
    }
  }

  /** Waits until the task stops, and then for the running jobs. Those that don't finish in time return to the queue. */
  async drain(): Promise<void> {
    const { namespace, task, stopTimeoutMs: timeoutMs } = this.#config;
    await new Wakeup().wait(task.signal);
    const idle = new Wakeup();
    void this.#waitForRuns().then(idle.notify);
    const limits = { signal: namespace.closed, clock: namespace.clock, timeoutMs };
    await startRun((signal) => idle.wait(signal), limits).outcome;
    this.#interrupt.abort();
    // A run that has just timed out may be cleaning up too.
    await tryCleanup(
      Promise.all([...this.#runs.values(), ...this.#hungRuns].map((run) => run.finished)),
    );
    for (const run of this.#runs.values()) run.abandon();
    await tryCleanup(Promise.all(this.#jobs.values()));
    if (this.#lease !== undefined) await tryCleanup(this.#lease.revoke());
  }

  async #claimJobs(backlog: Backlog, lease: Lease, signal: AbortSignal): Promise<void> {
    const { clock } = this.#config.namespace;
    for (;;) {
      const spread = Math.floor(this.#contention);
      const next = this.#hasFreeSlot() ? await backlog.peek(clock.now(), spread) : undefined;
      signal.throwIfAborted();
      if (next?.position === undefined) {
        await this.#wakeup.wait(signal, clock, next?.dueMs);
        if (next !== undefined && spread > 1) await sleep(Math.random() * spread);
      } else this.#jobs.set(next.position, this.#process(next.position, backlog, lease));
    }
  }

  #hasFreeSlot(): boolean {
    const used = Math.max(this.#jobs.size, this.#hungRuns.size);
    return used < this.#config.concurrency && this.#suspect === undefined;
  }

  async #process(position: string, backlog: Backlog, lease: Lease): Promise<void> {
    const { namespace, store, task } = this.#config;
    const postpone = (): void => backlog.postpone(position, namespace.clock.now());
    try {
      backlog.markClaimed(position);
      const claim = await Claim.acquire(store, position, lease);
      const contention = this.#contention * (claim === "taken" ? 2 : 0.9);
      this.#contention = Math.max(1, Math.min(contention, maxContention));
      if (claim === "gone") backlog.remove(position);
      if (!(claim instanceof Claim)) return;
      // A job that was lost before must run alone, so it would have to wait for this worker's other jobs. Return it to
      // the queue once, in case another worker is idle.
      const leavesIt = claim.wasLost && this.#runs.size > 0 && !backlog.wasPostponed(position);
      if (leavesIt || (await unlessFull(this.#deliver(claim, lease))) === "full") {
        postpone();
        await claim.release();
      }
    } catch (error) {
      if (!lease.signal.aborted) task.report(error);
      // STORE_FULL means that there was no space even for the claim, so try again later. After any other error, this
      // worker may still hold the claim. Revoking the lease frees the job for other workers.
      if (isFull(error)) await sleep(postponeMs).then(postpone);
      else void lease.revoke();
    } finally {
      if (this.#suspect === position) this.#suspect = undefined;
      this.#jobs.delete(position);
      this.#wakeup.notify();
    }
  }

  /** Runs a job, and stores the outcome. @throws ClerkError STORE_FULL if there is no space for that. */
  async #deliver(claim: Claim, lease: Lease): Promise<void> {
    if (claim.hasUncountedLoss) await claim.countLoss();
    const { record } = claim;
    if (record.losses > 0 && this.#isExhausted(record)) {
      this.#report(claim, record.error);
      return this.#bury(claim, record);
    }
    const commits: Commits = [];
    const run = await this.#start(claim, lease, commits);
    if (run === undefined) return claim.release();
    const outcome = await run.outcome;
    this.#runs.delete(claim);
    switch (outcome.status) {
      case "returned":
        return commits.length === 0 ? claim.acknowledge() : undefined;
      case "abandoned":
        claim.isOverdue = true;
        return claim.release();
      case "timedOut":
        claim.isOverdue = true;
        this.#hungRuns.add(run);
        void run.finished.then(() => this.#hungRuns.delete(run)).then(this.#wakeup.notify);
        this.#report(claim, outcome.error);
        return this.#fail(claim, outcome.error);
      case "threw":
        this.#report(claim, outcome.error);
        if (isUnrecoverable(outcome.error)) return this.#fail(claim, outcome.error);
        // If this process stalled until its lease expired, count the run as lost, even if no other worker took over.
        // Otherwise, a job that blocks the event loop of the only worker would be retried forever.
        if ((lease.signal.reason as Error | undefined)?.cause === processStalled)
          claim.hasUncountedLoss = true;
        if (lease.signal.aborted || this.#interrupt.signal.aborted) return claim.release();
        // A commit that a full store has rejected is not the job's fault, even if the handler threw another error.
        for (const { error } of await Promise.all(commits)) if (isFull(error)) throw error;
        return this.#fail(claim, outcome.error);
    }
  }

  /**
   * Starts at most one handler per event-loop iteration, so that the lease can be renewed between CPU-bound handlers.
   * Returns undefined if the job must not start here any more.
   *
   * Jobs that were claimed together are marked as started in one request. If the first of them crashes the process,
   * each of them therefore counts a lost run. If one more loss would make a job a dead letter, that job is instead
   * marked just before its own handler is called, which costs a round trip.
   */
  async #start(claim: Claim, lease: Lease, commits: Commits): Promise<Run | undefined> {
    const { namespace, task, timeoutMs } = this.#config;
    const { position, attempts, losses } = claim.record;
    const mayStart = (): boolean =>
      !task.signal.aborted && !lease.signal.aborted && (this.#suspect ?? position) === position;
    if (losses > 0 && mayStart()) {
      this.#suspect = position;
      await this.#waitForRuns();
    }
    const mark = async (): Promise<boolean> => mayStart() && claim.markStarted();
    const isLastChance = this.#isExhausted({
      position,
      attempts: attempts + 1,
      losses: losses + 1,
    });
    if (!isLastChance && !(await mark())) return undefined;
    const turn = this.#lastTurn.then(async () => {
      if ((isLastChance && !(await mark())) || !mayStart()) return undefined;
      const limits = { signal: this.#interrupt.signal, clock: namespace.clock, timeoutMs };
      const run = startRun((signal) => this.#callHandler(claim, lease, signal, commits), limits);
      this.#runs.set(claim, run);
      return run;
    });
    this.#lastTurn = turn.then(yieldToEventLoop, yieldToEventLoop);
    return turn;
  }

  async #callHandler(
    claim: Claim,
    lease: Lease,
    signal: AbortSignal,
    commits: Commits,
  ): Promise<void> {
    const { handler, decode } = this.#config;
    await handler({
      id: getId(claim.record.position),
      message: decode(claim.message.value),
      attempt: claim.record.attempts + 1,
      get signal() {
        // The expiry timer may be late. Reading the lease's signal checks for expiry right now.
        void lease.signal;
        return signal;
      },
      commit: (transaction, options) => {
        if (transaction.writesOtherwise)
          throw invalidArgument(
            "job.commit can't apply the writes in `otherwise` exactly once: remove them",
          );
        const steps = claim.acknowledgeIn(transaction);
        // An overdue run must not commit, even if the store does not show that it has ended. The acknowledgment
        // requires that the message exists, so also requiring its absence makes the transaction fail.
        if (claim.isOverdue || getErrorCode(signal.reason) === "TIMEOUT")
          steps.check(claim.message.key, null);
        const result = transaction.commit(options);
        commits.push(result.catch((error: unknown) => ({ ok: false, error })));
        return result;
      },
    });
    const results = await Promise.all(commits);
    if (results.length > 0 && !results.some(({ ok }) => ok))
      throw new Error("the job's transaction was not committed", { cause: results[0]!.error });
  }

  async #fail(claim: Claim, error: unknown): Promise<void> {
    const { namespace, backoffMs } = this.#config;
    const { attempts } = claim.record;
    const record = { ...claim.record, attempts: attempts + 1, error: summarize(error) };
    if (isUnrecoverable(error) || this.#isExhausted(record)) return this.#bury(claim, record);
    const delayMs = backoffMs * 2 ** Math.min(attempts, maxDoublings);
    const position = createPosition(getId(record.position), namespace.clock.now(), delayMs);
    await claim.move("due", { ...record, position });
  }

  async #bury(claim: Claim, record: JobRecord): Promise<void> {
    const { namespace, onDeadLetter } = this.#config;
    const position = createPosition(getId(record.position), namespace.clock.now());
    if (!(await claim.move("dead", { ...record, position }))) return;
    const notify = (): unknown => onDeadLetter?.(describeJob(record, claim.message.value));
    callSafely(notify, (error) => this.#report(claim, error));
  }

  #isExhausted({ attempts, losses }: JobRecord): boolean {
    return attempts >= this.#config.maxAttempts || losses >= this.#config.maxLosses;
  }

  #waitForRuns(): Promise<unknown> {
    return Promise.all([...this.#runs.values()].map((run) => run.outcome));
  }

  #report(claim: Claim, error: unknown): void {
    this.#config.task.report(error, `, job ${getId(claim.record.position)}`);
  }
}

function isUnrecoverable(error: unknown): boolean {
  return (
    error instanceof UnrecoverableError || (isError(error) && error.name === "UnrecoverableError")
  );
}

import { anyAborted } from "../../../lib/abortListeners.js";
import { sleep, yieldToEventLoop } from "../../../lib/timers.js";
import { summarize } from "../../../lib/warnings.js";
import { checkInteger } from "../../checks.js";
import type { Lease } from "../../index.js";
import { processStalled, renewalsFailed } from "../../locks/expiryCauses.js";
import { defaultRunTimeoutMs, startRun, type Run } from "../run.js";
import {
  callSafely,
  checkFunction,
  tryCleanup,
  Wakeup,
  type AnyNamespace,
  type LeasedTaskOptions,
  type Task,
} from "../task.js";
import { Backlog, postponeMs } from "./backlog.js";
import { Claim, isFull, unlessFull, unmark } from "./claim.js";
import { Delivery, type Job } from "./delivery.js";
import { decideFate, isExhausted } from "./fate.js";
import {
  createPosition,
  describeJob,
  getId,
  prefixes,
  type JobInfo,
  type JobRecord,
  type QueueStore,
} from "./keys.js";

/** Options of `Queue.work`. */
export interface WorkOptions extends LeasedTaskOptions {
  /** How many jobs this worker runs at once, not counting runs that have timed out. Default: 1. */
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
   * this value. Each delay is multiplied by a random factor from 0.5 to 1.5. Default: 1,000.
   */
  readonly backoffMs?: number | undefined;
  /**
   * How long `stop` waits for running jobs, in milliseconds. It then aborts them and returns them to the queue.
   * Default: 30,000.
   */
  readonly stopTimeoutMs?: number | undefined;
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
const deadLetterText = ` is now a dead letter (retry it with queue.retry(id) or "npx mprpc-raft queue retry")`;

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

export class Worker<Message> {
  readonly #config: WorkerConfig<Message>;
  /** A job stays here, by position, from its claim until its outcome is stored, even if the lease expires in between. */
  readonly #jobs = new Map<string, Promise<void>>();
  /** The positions that count toward `concurrency`: those of `#jobs` whose runs have no outcome yet. */
  readonly #slots = new Set<string>();
  /** The runs whose handlers have not returned, even if they have timed out, with their positions. */
  readonly #runs = new Map<Run, string>();
  /** The positions whose runs were in progress at an uncaught exception: see `RunReport.isSuspect`. */
  readonly #suspects = new Set<string>();
  readonly #wakeup = new Wakeup();
  /** Aborts the runs that have started under the current lease. */
  #interrupt = new AbortController();
  #lease: Lease | undefined;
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
    [this.#lease, this.#interrupt] = [lease, interrupt];
    const signal = anyAborted(task.signal, lease.signal);
    signal.addEventListener("abort", () => {
      // If a stop or an outage cuts off a run, the job is not to blame. Record that at once, because a deployment may
      // kill the process before the runs end. These writes are sent before the lease is revoked.
      if (task.signal.aborted || getCause(lease) === renewalsFailed)
        for (const position of this.#slots)
          if (!this.#suspects.has(position))
            unmark(store, position, lease).catch((error: unknown) => task.report(error));
    });
    lease.signal.addEventListener("abort", () => interrupt.abort(lease.signal.reason));
    const key = prefixes.workers + Buffer.from(lease.id).toString("hex");
    const backlog = new Backlog(store, key, this.#jobs, signal);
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
    const stopMonitoring = monitorExceptions(() => {
      for (const position of this.#runs.values())
        if (this.#slots.has(position)) this.#suspects.add(position);
    });
    await new Wakeup().wait(task.signal);
    stopMonitoring();
    const idle = new Wakeup();
    void Promise.all([...this.#runs.keys()].map((run) => run.outcome)).then(idle.notify);
    const limits = { signal: namespace.closed, clock: namespace.clock, timeoutMs };
    await startRun((signal) => idle.wait(signal), limits).outcome;
    this.#interrupt.abort();
    // A run that has just timed out may be cleaning up too.
    await tryCleanup(Promise.all([...this.#runs.keys()].map((run) => run.finished)));
    for (const run of this.#runs.keys()) run.abandon();
    await tryCleanup(Promise.all(this.#jobs.values()));
    if (this.#lease !== undefined) await tryCleanup(this.#lease.revoke());
  }

  async #claimJobs(backlog: Backlog, lease: Lease, signal: AbortSignal): Promise<void> {
    const { namespace, concurrency } = this.#config;
    const { clock } = namespace;
    for (;;) {
      const spread = Math.floor(this.#contention);
      const next =
        this.#slots.size < concurrency ? await backlog.peek(clock.now(), spread) : undefined;
      signal.throwIfAborted();
      if (next?.position === undefined) {
        await this.#wakeup.wait(signal, clock, next?.dueMs);
        if (next !== undefined && spread > 1) await sleep(Math.random() * spread);
      } else this.#jobs.set(next.position, this.#process(next.position, backlog, lease));
    }
  }

  async #process(position: string, backlog: Backlog, lease: Lease): Promise<void> {
    const { namespace, store, task } = this.#config;
    const postpone = (): void => backlog.postpone(position, namespace.clock.now());
    try {
      this.#slots.add(position);
      backlog.markClaimed(position);
      const claim = await Claim.acquire(store, position, lease);
      const contention = this.#contention * (claim === "taken" ? 2 : 0.9);
      this.#contention = Math.max(1, Math.min(contention, maxContention));
      if (claim === "gone") backlog.remove(position);
      if (!(claim instanceof Claim)) return;
      if ((await unlessFull(this.#deliver(claim))) === "full") {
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
      this.#slots.delete(position);
      this.#suspects.delete(position);
      this.#jobs.delete(position);
      this.#wakeup.notify();
    }
  }

  /** Runs a job, and stores the outcome. @throws ClerkError STORE_FULL if there is no space for that. */
  async #deliver(claim: Claim): Promise<void> {
    if (!this.#mayStart(claim) || (claim.hasUncountedLoss && !(await claim.countLoss())))
      return claim.release();
    const { record, lease } = claim;
    if (record.losses > 0 && isExhausted(record, this.#config))
      return this.#bury(claim, record, record.error);
    const delivery = new Delivery(claim);
    const run = await this.#start(claim, delivery);
    if (run === undefined) return claim.release();
    const outcome = await run.outcome;
    const lackOfSpace = outcome.status === "threw" ? await delivery.findLackOfSpace() : undefined;
    const report = {
      outcome,
      hasStalled: getCause(lease) === processStalled,
      wasInterrupted: lease.signal.aborted || this.#interrupt.signal.aborted,
      isSuspect: this.#suspects.has(record.position),
      lackedSpace: lackOfSpace !== undefined,
    };
    // Free the slot now, so that the next claim shares a request with the write below.
    this.#config.store.cork();
    this.#slots.delete(record.position);
    this.#wakeup.notify();
    const fate = decideFate(report, record, this.#config);
    if ("error" in outcome && fate !== "dead") this.#report(claim, outcome.error);
    switch (fate) {
      case "finished":
        return delivery.isAcknowledged ? undefined : claim.acknowledge();
      case "retried":
        return this.#retry(claim, charge(record, outcome.error));
      case "dead":
        return this.#bury(claim, charge(record, outcome.error), outcome.error);
      case "postponed":
        throw lackOfSpace;
      case "lost":
        claim.hasUncountedLoss = true;
        return claim.release();
      case "released":
        return claim.release();
    }
  }

  /**
   * Starts at most one handler per event-loop iteration, and none while a renewal is due, so that the lease survives a series
   * of CPU-bound handlers.
   * Returns undefined if the job must not start here any more.
   */
  #start(claim: Claim, delivery: Delivery): Promise<Run | undefined> {
    const { namespace, task, timeoutMs, handler, decode } = this.#config;
    const turn = this.#lastTurn.then(async () => {
      await claim.lease.awaitDueRenewal(task.signal);
      if (!this.#mayStart(claim)) return undefined;
      const limits = { signal: this.#interrupt.signal, clock: namespace.clock, timeoutMs };
      const run = startRun(
        (signal, overdue) =>
          delivery.callHandler(handler, decode(claim.message.value), signal, overdue),
        limits,
      );
      this.#runs.set(run, claim.record.position);
      void run.finished.then(() => this.#runs.delete(run));
      return run;
    });
    this.#lastTurn = turn.then(yieldToEventLoop, yieldToEventLoop);
    return turn;
  }

  #mayStart({ lease }: Claim): boolean {
    return !this.#config.task.signal.aborted && !lease.signal.aborted;
  }

  async #retry(claim: Claim, record: JobRecord): Promise<void> {
    const { namespace, backoffMs } = this.#config;
    const meanMs = backoffMs * 2 ** Math.min(record.attempts - 1, maxDoublings);
    // Without jitter, jobs that have failed together, as at a rate limit, would keep failing together.
    const delayMs = Math.floor(meanMs * (0.5 + Math.random()));
    const position = createPosition(getId(record.position), namespace.clock.now(), delayMs);
    await claim.move("due", { ...record, position });
  }

  async #bury(claim: Claim, record: JobRecord, cause: unknown): Promise<void> {
    const { namespace, onDeadLetter } = this.#config;
    const position = createPosition(getId(record.position), namespace.clock.now());
    const moved = claim.move("dead", { ...record, position });
    // The failure is reported even if it can't be stored.
    this.#report(claim, cause, (await moved.catch(() => false)) ? deadLetterText : "");
    if (!(await moved)) return;
    const notify = (): unknown => onDeadLetter?.(describeJob(record, claim.message.value));
    callSafely(notify, (error) => this.#report(claim, error));
  }

  #report(claim: Claim, error: unknown, note = ""): void {
    this.#config.task.report(error, `, job ${getId(claim.record.position)}${note}`);
  }
}

const exceptionListeners = new Set<() => void>();

function onUncaughtException(): void {
  for (const listener of exceptionListeners) listener();
}

/** All workers share one listener on the process. It is passive: it doesn't change whether the process exits. */
function monitorExceptions(listener: () => void): () => void {
  if (exceptionListeners.size === 0) process.on("uncaughtExceptionMonitor", onUncaughtException);
  exceptionListeners.add(listener);
  return () => {
    exceptionListeners.delete(listener);
    if (exceptionListeners.size === 0) process.off("uncaughtExceptionMonitor", onUncaughtException);
  };
}

function charge(record: JobRecord, error: unknown): JobRecord {
  return { ...record, attempts: record.attempts + 1, error: summarize(error) };
}

/** Returns why a lease has expired, if it has. */
function getCause({ signal }: Lease): unknown {
  return (signal.reason as Error | undefined)?.cause;
}

/** The guarantees of a queue, as rules about what its producers and handlers have observed. */

import type { Job } from "../../../clerk/recipes/index.js";
import { getErrorCode } from "../../../lib/errors.js";
import type { AppProcess } from "./appProcess.js";
import { slackMs, timeoutMs, type RecipeContext } from "./context.js";

export interface Limits {
  readonly concurrency: number;
  readonly maxAttempts: number;
  readonly maxLosses: number;
  readonly backoffMs: number;
}

export type Behavior =
  | "works"
  | "is slow"
  | "throws"
  | "gives up"
  | "hangs"
  | "ignores"
  | "blocks"
  | "kills";

export interface JobRecord {
  /** Unique, unlike the job's ID. */
  readonly message: string;
  /** What each run does. The last item applies to all further runs. */
  script: readonly Behavior[];
  /** Whether the handler ends with `job.commit`. */
  readonly commits: boolean;
  /** By the producer's clock. Zero if the job has no delay. */
  readonly dueMs: number;
  /** "absent" means that the job was rejected, a duplicate, canceled or discarded. "removed" means canceled by force. */
  state: "unknown" | "stored" | "absent" | "removed";
  /** Whether a forced cancel of this job was sent. */
  isForced?: true;
  runs: JobRun[];
  notifications: number;
}

export interface JobRun {
  readonly app: AppProcess;
  readonly job: Job<string>;
  readonly startedMs: number;
  /** Known only for a handler that does its work. */
  plannedEndMs?: number;
  endedMs?: number;
  outcome?: "returned" | "committed" | "threw" | "gave up" | "aborted" | "store full" | "lost";
  /** When the signal was aborted, if the handler was still running. */
  abortedMs?: number;
}

export class JobHistory {
  readonly jobs = new Map<string, JobRecord>();
  readonly #context: RecipeContext;
  readonly #limits: Limits;
  readonly #runs: JobRun[] = [];
  /** Whether every outcome reaches the store before another worker can claim the job. */
  readonly #isExact: boolean;
  /** Whether every request and event of a live process arrives within `slackMs`. */
  readonly #isPrompt: boolean;

  constructor(context: RecipeContext, limits: Limits) {
    this.#context = context;
    this.#limits = limits;
    this.#isExact = context.profile === "restarts" || context.profile === "outages";
    this.#isPrompt = context.profile !== "outages" && context.profile !== "all";
  }

  /** Records the start of a run, and checks that it was allowed. */
  start(app: AppProcess, job: Job<string>): JobRun {
    const { clock, check } = this.#context;
    const record = this.jobs.get(job.message)!;
    const run: JobRun = { app, job, startedMs: clock.now };
    this.#checkJob(record, run);
    this.#checkAttempts(record, run);
    this.#checkWorker(run);
    record.runs.push(run);
    this.#runs.push(run);
    job.signal.addEventListener("abort", () => {
      if (run.endedMs === undefined) run.abortedMs = clock.now;
      if (wasCanceled(run))
        check(record.isForced === true, `${job.message} was aborted by another job's cancel`);
    });
    return run;
  }

  /** Records that a forced cancel has returned true. A run that was claimed before it may still start, but not continue. */
  remove(record: JobRecord): void {
    const { clock, check, count } = this.#context;
    const { message } = record;
    record.state = "removed";
    if (record.runs.some(isEntitled) || record.runs.some(wasCanceled))
      count("running job canceled", message);
    if (!this.#isPrompt) return;
    clock.after(slackMs, () =>
      check(!record.runs.some(isEntitled), `${message} was canceled by force, but not aborted`),
    );
  }

  #checkJob({ message, state, runs, dueMs }: JobRecord, { app }: JobRun): void {
    const { check, profile, clock } = this.#context;
    check(state !== "absent", `${message} started, but it is a duplicate or was canceled`);
    check(!runs.some(isEntitled), `${message} runs twice at once`);
    check(!runs.some((run) => run.outcome === "committed"), `${message} started after its commit`);
    if (profile === "all" || profile === "clocks") return;
    check(app.clerk.clock.now() >= dueMs, `${message} started before it was due`);
    const last = runs.at(-1);
    if (profile === "deaths" || last === undefined) return;
    check(
      !hasFinished(last) || this.#mayHaveTimedOut(last),
      `${message} had finished, and ran again`,
    );
    if (this.#isExact)
      check(last.outcome !== "gave up", `${message} was retried after an UnrecoverableError`);
    if (profile !== "restarts" || last.abortedMs !== undefined) return;
    const waitedMs = clock.now - last.endedMs!;
    check(waitedMs >= this.#limits.backoffMs / 2, `${message} was retried without a backoff`);
  }

  #checkAttempts({ message, runs }: JobRecord, { job: { attempt } }: JobRun): void {
    const { check, profile } = this.#context;
    const { maxAttempts, maxLosses } = this.#limits;
    const subject = `attempt ${attempt} of ${message}`;
    if (this.#isExact || profile === "full")
      check(attempt <= this.#countChargeable(runs) + 1, `${subject} follows too few failures`);
    // In a full store, counting may wait for space.
    if (profile === "full" || profile === "all") return;
    check(attempt <= maxAttempts, `${subject} exceeds maxAttempts`);
    const losses = runs.filter((run) => run.outcome === "lost").length;
    check(losses < maxLosses, `${subject} exceeds maxLosses`);
    const failures = profile === "restarts" ? runs.filter(hasFailed).length : 0;
    check(attempt > losses + failures, `${subject} follows ${losses + failures} failed runs`);
  }

  #checkWorker({ app, job }: JobRun): void {
    const { check } = this.#context;
    const { concurrency } = this.#limits;
    check(!this.#runs.some((run) => run.job.signal === job.signal), "two runs share a signal");
    const running = this.getRunning(app);
    const entitled = running.filter(isEntitled);
    check(entitled.length < concurrency, `${app.name} exceeds its concurrency`);
  }

  /** Whether the worker has a free slot, and is not still running this job under a lease that it has lost. */
  mayStart(app: AppProcess, id: string): boolean {
    const running = this.getRunning(app).filter(
      (run) => !this.#mayHaveTimedOut(run) && !wasCanceled(run),
    );
    return running.length < this.#limits.concurrency && running.every(({ job }) => job.id !== id);
  }

  /** The IDs of the jobs whose handlers are running, or were when their process died. */
  listRunningIds(): string[] {
    return this.#runs.filter((run) => run.endedMs === undefined).map(({ job }) => job.id);
  }

  countRuns(app: AppProcess): number {
    return this.#runs.filter((run) => run.app === app).length;
  }

  getRunning(app: AppProcess): JobRun[] {
    return this.#runs.filter((run) => run.app === app && run.endedMs === undefined);
  }

  checkDeadLetter(message: string, error = ""): void {
    const { check, profile } = this.#context;
    const { runs, notifications } = this.jobs.get(message)!;
    check(notifications <= 1, `${message} was reported as a dead letter twice`);
    if (!this.#isExact && profile !== "full") return;
    const isSpent = this.#countChargeable(runs) >= this.#limits.maxAttempts;
    const hasGivenUp = runs.some((run) => run.outcome === "gave up");
    check(isSpent || hasGivenUp, `${message} is a dead letter, but has attempts left`);
    if (profile !== "restarts") return;
    check(notifications === 1, `the dead letter ${message} was not reported`);
    if (runs.at(-1)?.abortedMs === undefined)
      check(error.includes("at handler"), `the dead letter ${message} has no stack`);
  }

  /** Checks a job that has left the queue. @param effects how often its transaction was applied. */
  checkGone({ message, state, commits, runs, notifications }: JobRecord, effects: number): void {
    const { check } = this.#context;
    check(effects <= (state === "absent" ? 0 : 1), `${message} took effect ${effects} times`);
    if (state === "removed") {
      const isCommitted = effects > 0 || runs.some((run) => run.outcome === "committed");
      check(!isCommitted, `${message} was both canceled and committed`);
      check(notifications === 0, `${message} was both canceled and reported as a dead letter`);
    }
    if (state === "stored")
      check(commits ? effects === 1 : runs.some(hasFinished), `${message} was lost`);
  }

  #countChargeable(runs: readonly JobRun[]): number {
    return runs.filter((run) => hasThrown(run) || this.#mayHaveTimedOut(run)).length;
  }

  #mayHaveTimedOut({ startedMs, endedMs = this.#context.clock.now }: JobRun): boolean {
    return endedMs - startedMs >= timeoutMs - 1;
  }
}

/** Whether a handler has reason to believe that the job is its own. */
export function isEntitled({ app, job, endedMs }: JobRun): boolean {
  return endedMs === undefined && app.hasRunFor(0) && !job.signal.aborted;
}

/** Every handler here uses its signal, so a return after the abort does not finish the job. */
function hasFinished({ outcome, abortedMs }: JobRun): boolean {
  return outcome === "returned" && abortedMs === undefined;
}

function wasCanceled({ job }: JobRun): boolean {
  return getErrorCode(job.signal.reason) === "CANCELLED";
}

function hasThrown({ outcome }: JobRun): boolean {
  return outcome === "threw" || outcome === "gave up";
}

function hasTimedOut({ job, abortedMs }: JobRun): boolean {
  return abortedMs !== undefined && getErrorCode(job.signal.reason) === "TIMEOUT";
}

function hasFailed(run: JobRun): boolean {
  return hasTimedOut(run) || (hasThrown(run) && run.abortedMs === undefined);
}

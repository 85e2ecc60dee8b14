import { inBackground } from "./background.js";
import type { Environment } from "./environment.js";
import { Fifo } from "./fifo.js";

/**
 * Long-running work, written as a generator that yields after each step. A step should take well under a millisecond,
 * for example by visiting `keysPerStep` keys. Anything may happen between two steps.
 */
export type Job<Result = void> = Generator<void, Result, void>;

/** The number of keys, events or similar items that make up one step of a job. */
export const keysPerStep = 256;
/** Copying, hashing or comparing this many bytes takes about as long as visiting a key. */
export const bytesPerKey = 1024;

/** Time for requests and jobs per event-loop iteration, after which timers and peers are served. */
const maxTickMs = 10;
/**
 * Queued jobs run for as long as the other work took since they last ran, within these bounds. Short requests therefore
 * stay fast on an idle node, and a busy node still makes progress on its jobs.
 */
const minSliceMs = 0.25;
const maxSliceMs = 4;
/** Requests between clock reads, which are too slow to do per request. */
const requestsPerClockCheck = 64;
/** Decoding, validating and authorizing this many bytes may take as long as a whole small request. */
export const bytesPerRequest = 128;
/** The first step of a job counts as this many requests. */
const requestsPerStep = 16;

/** Owns the jobs that run before all others. */
export const urgent = Symbol("urgent");

/** Runs one step of a job. Returns true once the job has finished. */
type Step = () => boolean;

/**
 * A thread's time budget per event-loop iteration (tick), shared by the requests of all ports and by all jobs. It keeps
 * client work from delaying heartbeats.
 *
 *     tick: ─► a slice of queued jobs ─► connections that waited ─► new requests ─► budget is spent: wait
 *
 * Owners are served round-robin. Each owner's queued jobs run one after the other, so that only one of them holds more
 * than the results of its first step.
 */
export class Scheduler {
  /** Bounds a slice under a virtual clock, which does not advance while a job runs. A simulation may lower it. */
  maxStepsPerSlice = 256;
  readonly #environment: Pick<Environment, "now" | "setTimer">;
  /** Unfinished jobs by owner, in round-robin order. */
  readonly #queues = new Map<unknown, Fifo<Step>>();
  /** Connections to resume in a later tick. */
  readonly #waiting = new Fifo<() => void>();
  #requestsUntilCheck = requestsPerClockCheck;
  /** Set at the tick's first clock check, so that ticks with few requests never read the clock. */
  #tickEndMs: number | null = null;
  #isSpent = false;
  /** Total estimated cost of deferred tasks, which is added to the clock. */
  #chargedMs = 0;
  #isUrgentTurn = false;
  #isScheduled = false;

  constructor(environment: Pick<Environment, "now" | "setTimer">) {
    this.#environment = environment;
  }

  /**
   * Runs `job` and passes its result to `done`, or its exception to `fail`. The first step runs synchronously unless
   * this tick's budget is spent, so a short job adds no latency.
   * @param owner any value that identifies on whose behalf the job runs, or `urgent`.
   */
  run<Result>(
    job: Job<Result>,
    owner: unknown,
    done: (result: Result) => void,
    fail: (error: unknown) => void,
  ): void {
    const step = (): boolean => {
      let next: IteratorResult<void, Result>;
      try {
        next = job.next();
      } catch (error) {
        fail(error);
        return true;
      }
      if (next.done === true) done(next.value);
      return next.done === true;
    };
    if (!this.spend(requestsPerStep) || !step()) this.#enqueue(owner, step);
  }

  /** True if a new job of `owner` would have to wait for others after its first step. */
  hasJobs(owner: unknown): boolean {
    return this.#queues.has(owner);
  }

  /**
   * Runs `task` as a one-step job, never synchronously, and after pending I/O.
   * @param costMs the estimated time of the work that `task` only triggers, such as a socket write.
   */
  defer(task: () => void, owner: unknown, costMs: number): void {
    this.#enqueue(owner, () => {
      this.#chargedMs += costMs;
      task();
      return true;
    });
  }

  /** Charges for `requests` requests or equivalent work. Returns true if this tick has budget left. */
  spend(requests: number): boolean {
    this.#requestsUntilCheck -= requests;
    if (this.#requestsUntilCheck <= 0) this.#checkClock();
    return !this.#isSpent;
  }

  /** Calls `resume` in a later tick with budget left, after the callers already waiting. It must `spend` as it works. */
  wait(resume: () => void): void {
    this.#waiting.push(resume);
    this.#schedule();
  }

  /** Discards all accounting. A simulation calls this when it replaces the clock, so that its runs are independent. */
  resetBudget(): void {
    this.#requestsUntilCheck = requestsPerClockCheck;
    this.#tickEndMs = null;
    this.#chargedMs = 0;
    this.#isSpent = this.#isUrgentTurn = this.#isScheduled = false;
  }

  #enqueue(owner: unknown, step: Step): void {
    let queue = this.#queues.get(owner);
    if (queue === undefined) this.#queues.set(owner, (queue = new Fifo()));
    queue.push(step);
    this.#schedule();
  }

  #now(): number {
    return this.#environment.now() + this.#chargedMs;
  }

  #checkClock(): number {
    const nowMs = this.#now();
    this.#requestsUntilCheck = requestsPerClockCheck;
    this.#tickEndMs ??= nowMs + maxTickMs;
    this.#isSpent = nowMs >= this.#tickEndMs;
    this.#schedule();
    return nowMs;
  }

  #schedule(): void {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    const pausedMs = this.#now();
    inBackground(() => this.#environment.setTimer(0, () => this.#beginTick(pausedMs)));
  }

  #beginTick(pausedMs: number): void {
    this.#tickEndMs = null;
    this.#isSpent = false;
    if (this.#queues.size === 0 && this.#waiting.length === 0) {
      this.#isScheduled = false;
      return;
    }
    try {
      this.#runSlice(pausedMs);
    } finally {
      this.#isScheduled = false;
      this.#schedule();
    }
    // Resume at least one waiting connection, even if a long step has already spent this tick's budget.
    for (let count = this.#waiting.length; count > 0; count--) {
      this.#waiting.shift()!();
      if (!this.spend(1)) return;
    }
  }

  #runSlice(pausedMs: number): void {
    const startMs = this.#checkClock();
    const endMs = startMs + Math.min(Math.max(startMs - pausedMs, minSliceMs), maxSliceMs);
    for (let steps = 0; steps < this.maxStepsPerSlice && this.#queues.size > 0; steps++) {
      this.#runNext();
      if (this.#checkClock() >= endMs) return;
    }
  }

  /** Urgent jobs get only every other step, so that a stream of urgent jobs cannot starve the rest. */
  #runNext(): void {
    this.#isUrgentTurn = !this.#isUrgentTurn;
    const isUrgent = this.#isUrgentTurn && this.#queues.has(urgent);
    const owner = isUrgent ? urgent : this.#queues.keys().next().value;
    const queue = this.#queues.get(owner)!;
    // A step whose callback throws has finished too.
    let isDone = true;
    try {
      isDone = queue.first!();
    } finally {
      if (isDone) queue.shift();
      this.#queues.delete(owner);
      if (queue.length > 0) this.#queues.set(owner, queue);
    }
  }
}

const schedulers = new WeakMap<object, Scheduler>();

/** Returns the scheduler that everything running in `environment` shares. */
export function getScheduler(environment: Pick<Environment, "now" | "setTimer">): Scheduler {
  let scheduler = schedulers.get(environment);
  if (scheduler === undefined)
    schedulers.set(environment, (scheduler = new Scheduler(environment)));
  return scheduler;
}

/** Runs a job to completion without yielding. For offline tools and tests. */
export function runToEnd<Result>(job: Job<Result>): Result {
  for (;;) {
    const next = job.next();
    if (next.done === true) return next.value;
  }
}

/**
 * A stable merge sort that runs in steps. May reorder `items`.
 * @param getBytes returns how many bytes of an item `compare` may read.
 */
export function* sortInSteps<Item>(
  items: Item[],
  compare: (a: Item, b: Item) => number,
  getBytes: (item: Item) => number = () => 0,
): Job<Item[]> {
  const getWork = (item: Item): number => 1 + Math.floor(getBytes(item) / bytesPerKey);
  const isOneStep =
    items.length <= keysPerStep &&
    items.reduce((sum, item) => sum + getWork(item), 0) <= keysPerStep;
  if (isOneStep || items.length === 1) return items.sort(compare);
  const middle = items.length >> 1;
  const left = yield* sortInSteps(items.slice(0, middle), compare, getBytes);
  yield;
  const right = yield* sortInSteps(items.slice(middle), compare, getBytes);
  for (let at = 0, l = 0, r = 0, work = Infinity; at < items.length; at++) {
    if (work >= 8 * keysPerStep) {
      work = 0;
      yield;
    }
    const isLeft = r === right.length || (l < left.length && compare(left[l]!, right[r]!) <= 0);
    items[at] = isLeft ? left[l++]! : right[r++]!;
    work += getWork(items[at]!);
  }
  return items;
}

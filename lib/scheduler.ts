import type { Environment } from "./environment.js";

/**
 * Long-running work, written as a generator that yields after each step. A step should take well under a millisecond,
 * for example by visiting `keysPerStep` keys. Anything may happen between two steps.
 */
export type Job<Result = void> = Generator<void, Result, void>;

/** The number of keys, events or similar items that make up one step of a job. */
export const keysPerStep = 256;

/** Time for jobs per event-loop iteration, so that heartbeats and other requests are not delayed. */
const maxTickMs = 4;
/**
 * Jobs run for as long as the other work took since they last ran, but at least this long. Short requests therefore
 * stay fast on an idle node, and jobs get half of a busy node's time.
 */
const minTickMs = 0.25;
/** Bounds a tick under a virtual clock, which does not advance while a job runs. */
const maxStepsPerTick = 256;

/** Owns the jobs that run before all others. */
export const urgent = Symbol("urgent");

/** Runs one step of a job. Returns true once the job has finished. */
type Step = () => boolean;

/**
 * Runs jobs in slices, within one time budget per event-loop iteration. Owners take turns. Each owner's jobs run one
 * after the other, so that only one of them holds partial results.
 */
export class Scheduler {
  readonly #environment: Pick<Environment, "now" | "setTimer">;
  /** Unfinished jobs by owner, in round-robin order. */
  readonly #queues = new Map<unknown, Step[]>();
  #spentMs = 0;
  #steps = 0;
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
    if (this.#spentMs >= maxTickMs || !this.#timed(step)) this.#enqueue(owner, step);
    this.#schedule();
  }

  #enqueue(owner: unknown, step: Step): void {
    const queue = this.#queues.get(owner);
    if (queue === undefined) this.#queues.set(owner, [step]);
    else queue.push(step);
  }

  #timed(step: Step): boolean {
    const startMs = this.#environment.now();
    const isDone = step();
    this.#spentMs += this.#environment.now() - startMs;
    return isDone;
  }

  #schedule(): void {
    if (this.#isScheduled || (this.#queues.size === 0 && this.#spentMs < maxTickMs)) return;
    this.#isScheduled = true;
    const pausedMs = this.#environment.now();
    this.#environment.setTimer(0, () => this.#resume(this.#environment.now() - pausedMs));
  }

  #resume(otherWorkMs: number): void {
    const budgetMs = Math.min(Math.max(otherWorkMs, minTickMs), maxTickMs);
    this.#spentMs = 0;
    this.#steps = 0;
    try {
      while (this.#queues.size > 0 && this.#spentMs < budgetMs && this.#steps < maxStepsPerTick)
        this.#runNext();
    } finally {
      this.#spentMs = 0;
      this.#isScheduled = false;
      this.#schedule();
    }
  }

  /** Every other step is urgent, so that a stream of urgent jobs cannot starve the rest. */
  #runNext(): void {
    const isUrgent = this.#steps++ % 2 === 0 && this.#queues.has(urgent);
    const owner = isUrgent ? urgent : this.#queues.keys().next().value;
    const queue = this.#queues.get(owner)!;
    if (this.#timed(queue[0]!)) queue.shift();
    this.#queues.delete(owner);
    if (queue.length > 0) this.#queues.set(owner, queue);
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

/** A stable merge sort that runs in steps. May reorder `items`. */
export function* sortInSteps<Item>(
  items: Item[],
  compare: (a: Item, b: Item) => number,
): Job<Item[]> {
  if (items.length <= keysPerStep) return items.sort(compare);
  const middle = items.length >> 1;
  const left = yield* sortInSteps(items.slice(0, middle), compare);
  yield;
  const right = yield* sortInSteps(items.slice(middle), compare);
  for (let at = 0, l = 0, r = 0; at < items.length; at++) {
    const isLeft = r === right.length || (l < left.length && compare(left[l]!, right[r]!) <= 0);
    items[at] = isLeft ? left[l++]! : right[r++]!;
    if (at % (8 * keysPerStep) === 0) yield;
  }
  return items;
}

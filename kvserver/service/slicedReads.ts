import type { Environment } from "../../lib/environment.js";

/** Runs one slice of a read, yielding early if `isTimeUp` returns true. Returns true when the read is complete. */
type Slice = (isTimeUp: () => boolean) => boolean;

/** Time budget for reads per event-loop iteration, so that heartbeats and other calls are not starved. */
const maxTickMs = 4;
/**
 * Minimum slice duration. Each slice of a long read lasts as long as the other work since its previous slice. This
 * keeps point reads fast on an idle node, and gives long reads 50% of a busy node's time, so that they finish before
 * their revision is compacted.
 */
const minSliceMs = 0.2;
/**
 * An interrupted read stays at the front of the queue until it has run this long. Strict round-robin would keep a
 * partial reply in memory for every read.
 */
const maxShareMs = 2;

/** Schedules reads in time slices. Once the budget is used up, the remaining reads wait for the next tick. */
export class SlicedReads {
  readonly #environment: Pick<Environment, "now" | "setTimer">;
  /** Reads to resume on the next tick, in order. */
  readonly #waiting: Slice[] = [];
  /** Time spent on reads since the budget was last reset. */
  #spentMs = 0;
  #sliceMs = minSliceMs;
  /** Deadline of the running slice. */
  #untilMs = 0;
  /** Consecutive run time of the read at the front of `#waiting`. */
  #shareMs = 0;
  #isScheduled = false;
  readonly #isTimeUp = (): boolean => this.#environment.now() >= this.#untilMs;

  constructor(environment: Pick<Environment, "now" | "setTimer">) {
    this.#environment = environment;
  }

  run(slice: Slice): void {
    if (this.#isScheduled || !this.#runSlice(slice)) this.#waiting.push(slice);
    this.#schedule();
  }

  /** Runs and times one slice. Returns true if the read is complete. */
  #runSlice(slice: Slice): boolean {
    const startMs = this.#environment.now();
    this.#untilMs = startMs + Math.min(this.#sliceMs, maxTickMs - this.#spentMs);
    const isDone = slice(this.#isTimeUp);
    this.#spentMs += this.#environment.now() - startMs;
    return isDone;
  }

  #schedule(): void {
    if (this.#isScheduled || (this.#waiting.length === 0 && this.#spentMs < maxTickMs)) return;
    this.#isScheduled = true;
    const pausedMs = this.#environment.now();
    this.#environment.setTimer(0, () => this.#resume(this.#environment.now() - pausedMs));
  }

  #resume(otherWorkMs: number): void {
    this.#spentMs = 0;
    this.#sliceMs = Math.max(otherWorkMs, minSliceMs);
    for (let left = this.#waiting.length; left > 0 && this.#spentMs < maxTickMs; left--)
      if (this.#runFirst() === "interrupted") break;
    this.#isScheduled = false;
    this.#schedule();
  }

  /** Runs one slice of the first waiting read, and reports whether it ran out of time. */
  #runFirst(): "interrupted" | "ended" {
    const slice = this.#waiting.shift()!;
    const spentBeforeMs = this.#spentMs;
    const isDone = this.#runSlice(slice);
    const isInterrupted = !isDone && this.#isTimeUp();
    const shareMs = this.#shareMs + this.#spentMs - spentBeforeMs;
    const staysFirst = isInterrupted && shareMs < maxShareMs;
    this.#shareMs = staysFirst ? shareMs : 0;
    if (staysFirst) this.#waiting.unshift(slice);
    else if (!isDone) this.#waiting.push(slice);
    return isInterrupted ? "interrupted" : "ended";
  }
}

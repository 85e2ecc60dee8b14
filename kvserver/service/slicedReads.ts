import type { Environment } from "../../lib/environment.js";

/** Does a part of the work, and ends it early if `isTimeUp` says so. True: all of the work is done. */
type Slice = (isTimeUp: () => boolean) => boolean;

/** Reads take no more time than this before heartbeats and other calls get a turn of the event loop. */
const maxTickMs = 4;
/**
 * A long read is interrupted when it has taken as long as all other work took before it, but not sooner than this.
 * So single gets wait little on a quiet node. On a busy node long reads get half of the time, and end before the
 * history has lost their revision.
 */
const minSliceMs = 0.2;
/**
 * A read that was interrupted goes on before the others until it has had this much time. Otherwise all reads
 * would hold a half-made reply in memory.
 */
const maxShareMs = 2;

/** Runs reads, and long ones in slices. When they have taken enough time, the others wait for the next turn. */
export class SlicedReads {
  readonly #environment: Pick<Environment, "now" | "setTimer">;
  /** Reads that go on in the next turn, in this order. */
  readonly #waiting: Slice[] = [];
  /** The time that reads have taken since the last turn that began with `#goOn`. */
  #spentMs = 0;
  #sliceMs = minSliceMs;
  /** When the running slice must end. */
  #untilMs = 0;
  /** The time that the first of `#waiting` has had in a row. */
  #shareMs = 0;
  #isTurnSet = false;
  readonly #isTimeUp = (): boolean => this.#environment.now() >= this.#untilMs;

  constructor(environment: Pick<Environment, "now" | "setTimer">) {
    this.#environment = environment;
  }

  run(slice: Slice): void {
    if (this.#isTurnSet || !this.#finishes(slice)) this.#waiting.push(slice);
    this.#setTurn();
  }

  /** Runs a slice, and measures its time. */
  #finishes(slice: Slice): boolean {
    const startMs = this.#environment.now();
    this.#untilMs = startMs + Math.min(this.#sliceMs, maxTickMs - this.#spentMs);
    const isDone = slice(this.#isTimeUp);
    this.#spentMs += this.#environment.now() - startMs;
    return isDone;
  }

  #setTurn(): void {
    if (this.#isTurnSet || (this.#waiting.length === 0 && this.#spentMs < maxTickMs)) return;
    this.#isTurnSet = true;
    const pausedMs = this.#environment.now();
    this.#environment.setTimer(0, () => this.#goOn(this.#environment.now() - pausedMs));
  }

  #goOn(otherWorkMs: number): void {
    this.#spentMs = 0;
    this.#sliceMs = Math.max(otherWorkMs, minSliceMs);
    for (let left = this.#waiting.length; left > 0 && this.#spentMs < maxTickMs; left--)
      if (this.#runFirst() === "interrupted") break;
    this.#isTurnSet = false;
    this.#setTurn();
  }

  /** Runs a slice of the first read that waits, and says how the slice has ended. */
  #runFirst(): "interrupted" | "ended" {
    const slice = this.#waiting.shift()!;
    const spentBeforeMs = this.#spentMs;
    const isDone = this.#finishes(slice);
    const isInterrupted = !isDone && this.#isTimeUp();
    const shareMs = this.#shareMs + this.#spentMs - spentBeforeMs;
    const staysFirst = isInterrupted && shareMs < maxShareMs;
    this.#shareMs = staysFirst ? shareMs : 0;
    if (staysFirst) this.#waiting.unshift(slice);
    else if (!isDone) this.#waiting.push(slice);
    return isInterrupted ? "interrupted" : "ended";
  }
}

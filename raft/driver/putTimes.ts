import { Histogram } from "../../lib/measure.js";

/**
 * Where the leader's commands spend their time. All commands that one turn of the event loop brings are measured
 * together, and only one such batch at a time, so that measuring costs next to nothing.
 *
 *     proposed ──queue──► the disk writes ──disk──► saved ──network──► committed ──apply──► applied
 *
 * If a majority of the others is faster than this node's own disk, nobody has waited for this disk, and `network`
 * begins when the commands were sent.
 */
export class PutTimes {
  readonly queue = new Histogram();
  readonly disk = new Histogram();
  readonly network = new Histogram();
  readonly apply = new Histogram();
  /** From the proposal until the command was applied. */
  readonly total = new Histogram();
  /** All commands that were proposed, measured or not. */
  commandCount = 0;
  /** Commands that were refused because too many others wait. */
  refusedCount = 0;
  // These fields describe the batch that is being measured. A time is 0 until the batch has reached that step.
  #proposedMs = 0;
  #saveId = 0;
  #count = 0;
  #lastIndex = 0;
  /** When the disk began to write the batch. */
  #writingMs = 0;
  #savedMs = 0;
  #committedMs = 0;

  /** Whether the next proposal begins a batch to measure. */
  get isIdle(): boolean {
    return this.#proposedMs === 0;
  }

  proposed(nowMs: number): void {
    this.#proposedMs = nowMs;
  }

  /** The commands since the last call go to the disk and to the other nodes. */
  sent(saveId: number, count: number, lastIndex: number, nowMs: number): void {
    if (this.#proposedMs === 0 || this.#saveId !== 0 || count === 0) return;
    this.#saveId = saveId;
    this.#count = count;
    this.#lastIndex = lastIndex;
    this.#writingMs = nowMs;
  }

  /** @param tookMs how long the disk has taken for it. */
  saved(saveId: number, nowMs: number, tookMs: number): void {
    if (saveId !== this.#saveId || this.#committedMs > 0) return;
    this.#savedMs = nowMs;
    this.#writingMs = Math.max(this.#writingMs, nowMs - tookMs);
  }

  committed(index: number, nowMs: number): void {
    if (this.#saveId === 0 || this.#committedMs > 0 || index < this.#lastIndex) return;
    this.#committedMs = nowMs;
  }

  /** Whether `applied` has something to measure. */
  waitsFor(index: number): boolean {
    return this.#committedMs > 0 && index >= this.#lastIndex;
  }

  applied(nowMs: number): void {
    const savedMs = this.#savedMs || this.#writingMs;
    this.queue.observe(this.#writingMs - this.#proposedMs, this.#count);
    this.disk.observe(savedMs - this.#writingMs, this.#count);
    this.network.observe(this.#committedMs - savedMs, this.#count);
    this.apply.observe(nowMs - this.#committedMs, this.#count);
    this.total.observe(nowMs - this.#proposedMs, this.#count);
    this.reset();
  }

  /** Measures the next batch. Also when this node no longer leads. */
  reset(): void {
    this.#proposedMs = 0;
    this.#saveId = 0;
    this.#savedMs = 0;
    this.#committedMs = 0;
  }
}

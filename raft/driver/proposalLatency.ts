import { Histogram } from "../../lib/histogram.js";

/**
 * The latency breakdown of proposals on the leader. The commands of one event-loop iteration are timed as a batch, and
 * only one batch is sampled at a time, so the overhead is negligible.
 *
 *     proposed ──queue──► write starts ──disk──► saved ──network──► committed ──apply──► applied
 *
 * If a quorum of followers acknowledges before the local write completes, the local disk is not on the critical path,
 * and `network` is measured from the time the commands were sent.
 */
export class ProposalLatency {
  readonly queue = new Histogram();
  readonly disk = new Histogram();
  readonly network = new Histogram();
  readonly apply = new Histogram();
  /** End-to-end latency from proposal to apply. */
  readonly total = new Histogram();
  /** Number of proposed commands, including those that were not sampled. */
  commandCount = 0;
  /** Number of commands rejected because of backpressure. */
  rejectedCount = 0;
  // State of the sampled batch. A timestamp is 0 until the batch reaches that stage.
  #proposedMs = 0;
  #saveId = 0;
  #count = 0;
  #lastIndex = 0;
  /** When the batch's disk write started. */
  #writingMs = 0;
  #savedMs = 0;
  #committedMs = 0;

  /** True if no batch is being sampled, so that the next proposal starts one. */
  get isIdle(): boolean {
    return this.#proposedMs === 0;
  }

  proposed(nowMs: number): void {
    this.#proposedMs = nowMs;
  }

  /** Called when the newly proposed commands are handed to the disk and sent to the followers. */
  sent(saveId: number, count: number, lastIndex: number, nowMs: number): void {
    if (this.#proposedMs === 0 || this.#saveId !== 0 || count === 0) return;
    this.#saveId = saveId;
    this.#count = count;
    this.#lastIndex = lastIndex;
    this.#writingMs = nowMs;
  }

  /** @param tookMs duration of the disk write. */
  saved(saveId: number, nowMs: number, tookMs: number): void {
    if (saveId !== this.#saveId || this.#committedMs > 0) return;
    this.#savedMs = nowMs;
    this.#writingMs = Math.max(this.#writingMs, nowMs - tookMs);
  }

  committed(index: number, nowMs: number): void {
    if (this.#saveId === 0 || this.#committedMs > 0 || index < this.#lastIndex) return;
    this.#committedMs = nowMs;
  }

  /** Returns true if applying `index` completes the sampled batch. */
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

  /** Clears the current sample. Also called when this node loses leadership. */
  reset(): void {
    this.#proposedMs = 0;
    this.#saveId = 0;
    this.#savedMs = 0;
    this.#committedMs = 0;
  }
}

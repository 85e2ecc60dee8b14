import type { ClerkEnvironment } from "../../lib/environment.js";
import type { LinkedList } from "../../lib/linkedList.js";
import { Failure, getMaxMarginMs, timedOut } from "./call.js";
import type { QueuedWrite } from "./write.js";
import { exceedsBatch } from "./writeBatch.js";

const minMarginMs = 100;

/**
 * Fails the queued writes that would time out in flight.
 *
 * Under overload, the oldest writes would time out in flight, batch after batch: all would be stored, and none would
 * succeed. So a write is sent only if it has a margin of time left. The margin is 0 while the queue fits in one batch.
 * Otherwise, it doubles with each batch in which a write times out, up to `getMaxMarginMs`.
 */
export class WriteShedder {
  readonly #queue: LinkedList<QueuedWrite | "barrier">;
  readonly #environment: ClerkEnvironment;
  #marginMs = 0;

  /** @param queue is only read. A write leaves it when its call is stopped. */
  constructor(queue: LinkedList<QueuedWrite | "barrier">, environment: ClerkEnvironment) {
    this.#queue = queue;
    this.#environment = environment;
  }

  onBatchEnded(batch: readonly QueuedWrite[]): void {
    if (batch.some(({ call }) => call.stopped === timedOut))
      this.#marginMs = Math.max(minMarginMs, 2 * this.#marginMs);
  }

  /**
   * Fails the writes that lack their margin, until the oldest `limit` writes all have it.
   * @param writeCount the number of writes in the queue.
   * @param maxWrites the most writes that any batch can take. The next one takes at most `limit`.
   */
  shed(writeCount: number, maxWrites: number, limit: number): void {
    if (this.#marginMs === 0 || !this.#hasBacklog(writeCount, maxWrites)) {
      this.#marginMs = 0;
      return;
    }
    const now = this.#environment.now();
    const failure = new Failure("TIMEOUT", `the Clerk has a backlog of ${writeCount} writes`);
    for (let link = this.#queue.first, kept = 0; link !== null && kept < limit;) {
      const { item } = link;
      link = link.next;
      if (item === "barrier") continue;
      const leftMs = item.call.deadline - now;
      const hasMargin = leftMs >= Math.min(this.#marginMs, getMaxMarginMs(item.timeoutMs));
      // A revocation is useful even if its call times out. Without it, a lock would stay taken until its TTL ends.
      if (hasMargin || item.write.isRevocation) kept++;
      else item.call.stop(failure);
    }
  }

  /** Whether the queue needs more than one batch. */
  #hasBacklog(writeCount: number, maxWrites: number): boolean {
    if (writeCount > maxWrites) return true;
    const writes = this.#queue.toArray().flatMap((it) => (it === "barrier" ? [] : it.write));
    const sum = (name: "bytes" | "items"): number => writes.reduce((all, it) => all + it[name], 0);
    return writes.length > 1 && exceedsBatch(sum("bytes"), sum("items"));
  }
}

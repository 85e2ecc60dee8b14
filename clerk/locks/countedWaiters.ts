/**
 * A Clerk's waiters for one semaphore with many permits. Each learns from its join how many keys are ahead of it. That
 * number can only fall, because later keys have higher create revisions. One watch of the whole queue reports the
 * deletions to all waiters, so none of them has to read or watch the holders.
 */

import { listenToAbort, stopListeningToAbort } from "../../lib/abortListeners.js";
import { noBytes } from "../../lib/bytes.js";
import type { Range, WatchEvent } from "../../proto/keyValue.js";
import type { Calls } from "../calls/calls.js";
import { Changes } from "../watch/changes.js";
import type { QueuePosition } from "./waitQueue.js";

/** "lost" means that the history no longer has the deletions, so the waiter must count again. */
type Result = "acquired" | "deleted" | "lost";

interface CountedWaiter {
  readonly token: number;
  readonly permits: number;
  /** The number of older keys at `revision`. */
  ahead: number;
  revision: number;
  resolve(result: Result): void;
  reject(error: unknown): void;
}

export class CountedWaiters {
  readonly #calls: Calls;
  readonly #range: Range;
  readonly #onIdle: () => void;
  /** In the order of their joins. */
  readonly #waiters = new Set<CountedWaiter>();
  /** Invariant: while there are waiters, its next reply leaves no gap after the `revision` of any of them. */
  #changes: Changes | undefined;
  /** The history that the counts belong to; empty if unknown. */
  #history: Uint8Array = noBytes;

  /** @param onIdle called when the last waiter has left. */
  constructor(calls: Calls, range: Range, onIdle: () => void) {
    this.#calls = calls;
    this.#range = range;
    this.#onIdle = onIdle;
  }

  /** Waits until fewer than `permits` keys are ahead of the key with `token`. Rejects when `signal` is aborted. */
  wait(
    token: number,
    permits: number,
    position: QueuePosition,
    signal: AbortSignal,
  ): Promise<Result> {
    return new Promise((resolve, reject) => {
      const listener = { onAbort: () => waiter.reject(signal.reason) };
      const leave = (): void => {
        stopListeningToAbort(signal, listener);
        if (!this.#waiters.delete(waiter) || this.#waiters.size > 0) return;
        this.#changes?.stop();
        this.#onIdle();
      };
      const waiter: CountedWaiter = {
        token,
        permits,
        ahead: position.ahead,
        revision: position.revision,
        resolve(result) {
          leave();
          resolve(result);
        },
        reject(error) {
          leave();
          reject(error);
        },
      };
      this.#waiters.add(waiter);
      if (signal.aborted) return listener.onAbort();
      listenToAbort(signal, listener);
      // The watch may have overtaken the reply to the join.
      const from = position.revision + 1;
      if (this.#changes === undefined || this.#changes.from > from) void this.#follow(from);
    });
  }

  async #follow(wanted: number): Promise<void> {
    const calls = this.#calls;
    // The previous watch may have received a reply that has not been counted yet.
    let from = wanted;
    for (const { revision } of this.#waiters) from = Math.min(from, revision + 1);
    const subscription = { ranges: [this.#range], previous: true };
    this.#changes?.stop();
    // Watch on the leader, which applies deletions first.
    const node = calls.router.current;
    const changes = new Changes(calls, subscription, from, undefined, node, this.#history);
    this.#changes = changes;
    try {
      while (this.#waiters.size > 0) {
        const reply = await changes.next();
        if (this.#changes !== changes) return;
        if (reply === null) break;
        if (reply.history.length > 0) this.#history = Uint8Array.from(reply.history);
        this.#count(reply.events, reply.revision);
      }
      for (const waiter of this.#waiters) waiter.resolve("lost");
    } catch (error) {
      if (this.#changes === changes) for (const waiter of this.#waiters) waiter.reject(error);
    }
  }

  #count(events: readonly WatchEvent[], revision: number): void {
    const deletions = events.filter(({ entry }) => entry.version === 0);
    for (const waiter of this.#waiters) {
      const result = advance(waiter, deletions, revision);
      if (result !== undefined) waiter.resolve(result);
    }
  }
}

/** Moves a waiter's count forward to `revision`. Returns undefined if it must keep waiting. */
function advance(
  waiter: CountedWaiter,
  deletions: readonly WatchEvent[],
  revision: number,
): Result | undefined {
  for (const { entry, previous } of deletions) {
    if (entry.modRevision <= waiter.revision) continue;
    if (previous === null) return "lost";
    if (previous.createRevision === waiter.token) return "deleted";
    if (previous.createRevision < waiter.token) waiter.ahead--;
  }
  waiter.revision = Math.max(waiter.revision, revision);
  return waiter.ahead < waiter.permits ? "acquired" : undefined;
}

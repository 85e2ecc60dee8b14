/**
 * Holds back a worker's claims while the queue is paused or at its rate limit. Both are conditions of the claim's own
 * transaction, so they bind all workers, and a claim that fails uses up nothing. A worker learns of them from the
 * results of its claims, and then waits until the key in its way is deleted or expires.
 */

import { listenToAbort, stopListeningToAbort } from "../../../lib/abortListeners.js";
import { maxTimerMs } from "../../../lib/environment.js";
import { performance, sleep } from "../../../lib/timers.js";
import type { KeyValue } from "../../index.js";
import { getCounterKey, pauseKey, type QueueSteps, type QueueStore } from "./keys.js";

/** A rate limit that all workers of a queue share. */
export interface RateLimit {
  /** How many runs may start in one window, including retries. */
  readonly max: number;
  /** The length of a window in milliseconds. A window starts with the first claim after the end of the previous one. */
  readonly windowMs: number;
}

export interface ClaimResult {
  readonly ok: boolean;
  readonly revision: number;
  /** The results of `Gate.addReads`. */
  readonly entries: readonly (KeyValue<string> | undefined)[];
  /** False if the store had no space for the counter. */
  readonly isCounted: boolean;
}

interface Obstacle {
  /** On the monotonic clock. */
  readonly untilMs: number;
  /** The key whose deletion ends the wait early, and a revision at which it existed. */
  readonly stored?: { readonly key: string; readonly revision: number };
}

export class Gate {
  readonly #store: QueueStore;
  readonly #limit: (RateLimit & { readonly key: string }) | undefined;
  #obstacle: Obstacle | undefined;
  /** How many claims are expected to pass the limit. In a new window, one claim finds that out. */
  #maxPending: number;
  #pending = 0;
  /** When the latest claim was sent, on the monotonic clock. */
  #sentMs = 0;
  /** This worker's own claims. They are limited too, once the shared counter has missed one. */
  #ownWindow = { endMs: -Infinity, claims: 0, hasUncounted: false };

  constructor(store: QueueStore, limit: RateLimit | undefined) {
    this.#store = store;
    this.#limit = limit && { ...limit, key: getCounterKey(limit.windowMs) };
    this.#maxPending = limit ? 1 : Infinity;
  }

  get isClosed(): boolean {
    return this.#obstacle !== undefined;
  }

  /** Whether another claim may be sent. */
  get hasCapacity(): boolean {
    return this.#obstacle === undefined && this.#pending < this.#maxPending;
  }

  /** Called before a claim is sent. */
  enter(): void {
    this.#pending++;
    this.#sentMs = performance.now();
  }

  /** Called when a claim has ended. */
  leave(): void {
    this.#pending--;
  }

  // --- the steps of a claim

  addChecks(steps: QueueSteps): QueueSteps {
    steps.check(pauseKey, null);
    return this.#limit ? steps.compare(this.#limit.key, "number", "<", this.#limit.max) : steps;
  }

  addCount(steps: QueueSteps): QueueSteps {
    const limit = this.#limit;
    return limit ? steps.add(limit.key, 1, { initialTtlMs: limit.windowMs }) : steps;
  }

  /** @param ok the branch of the claim that gets the reads. */
  addReads(steps: QueueSteps, ok: boolean): QueueSteps {
    if (this.#limit) steps.read(this.#limit.key);
    return ok ? steps : steps.read(pauseKey);
  }

  /** Learns from the result of a claim. Returns whether a condition of the gate was false. */
  record({ ok, revision, entries, isCounted }: ClaimResult): boolean {
    const limit = this.#limit;
    const pause = ok ? undefined : entries.at(-1);
    const counter = limit && entries[0];
    const count = Number(counter?.value ?? 0);
    const blocking = pause ?? (limit && count >= limit.max ? counter : undefined);
    this.#maxPending = limit ? Math.max(1, limit.max - count) : Infinity;
    if (blocking !== undefined) {
      // The next claim travels as long as this one did. Counting from the reply would add a round trip to each window.
      const untilMs = this.#sentMs + (blocking.ttlMs ?? Infinity);
      this.#obstacle = { untilMs, stored: { key: blocking.key, revision } };
    }
    if (limit) this.#applyOwnWindow(limit, ok, isCounted);
    return !ok && blocking !== undefined;
  }

  #applyOwnWindow({ max, windowMs }: RateLimit, ok: boolean, isCounted: boolean): void {
    const nowMs = performance.now();
    if (nowMs >= this.#ownWindow.endMs) {
      if (!ok) return;
      this.#ownWindow = { endMs: nowMs + windowMs, claims: 0, hasUncounted: false };
    }
    const window = this.#ownWindow;
    if (ok) {
      window.claims++;
      window.hasUncounted ||= !isCounted;
    }
    // This also follows a failed claim, whose view of the shared counter lacks the uncounted ones.
    if (!window.hasUncounted) return;
    this.#maxPending = Math.max(1, Math.min(this.#maxPending, max - window.claims));
    if (window.claims >= max) this.#obstacle = { untilMs: window.endMs };
  }

  // --- waiting

  /** Returns when a claim may pass again, or `signal` is aborted. */
  async waitUntilOpen(signal: AbortSignal): Promise<void> {
    while (this.#obstacle !== undefined && !signal.aborted) {
      const obstacle = this.#obstacle;
      const isDeleted = await this.#wait(obstacle, signal);
      // A timer may fire early, or the wait may be longer than a timer's limit.
      const isOver = isDeleted || performance.now() >= obstacle.untilMs;
      if (isOver && this.#obstacle === obstacle) this.#obstacle = undefined;
    }
    if (this.#limit) this.#maxPending = 1;
  }

  /** An idle leader deletes an expired key a little late, but a claim never sees one. That is why this has a timer too. */
  async #wait({ untilMs, stored }: Obstacle, parent: AbortSignal): Promise<boolean> {
    const controller = new AbortController();
    const { signal } = controller;
    const link = { onAbort: () => controller.abort(parent.reason) };
    listenToAbort(parent, link);
    const waitMs = Math.min(Math.ceil(untilMs - performance.now()), maxTimerMs);
    const timeout = sleep(Math.max(0, waitMs), signal).then(() => false);
    try {
      return await (stored
        ? Promise.race([timeout, this.#awaitDeletion(stored, signal)])
        : timeout);
    } finally {
      stopListeningToAbort(parent, link);
      controller.abort();
    }
  }

  async #awaitDeletion(
    { key, revision }: NonNullable<Obstacle["stored"]>,
    signal: AbortSignal,
  ): Promise<true> {
    const options = { fromRevision: revision + 1, resets: true, signal, timeoutMs: Infinity };
    for await (const { type } of this.#store.watch(key, options)) if (type !== "put") break;
    return true;
  }
}

/** Optimistic concurrency control: run a function on a snapshot, and commit its writes if its reads are unchanged. */

import { equalBytes, toLatin1 } from "../../lib/bytes.js";
import { maxTimerMs, settleWithin } from "../../lib/environment.js";
import { quoteKey } from "../../lib/escape.js";
import type { CallOptions } from "../calls/call.js";
import type { Calls } from "../calls/calls.js";
import { ClerkError, invalidArgument } from "../clerkError.js";
import { Transaction } from "../transaction.js";
import type { View } from "../view.js";
import { AttemptState, TransactionAttempt } from "./attempt.js";
import { ReadSet } from "./readSet.js";

/** The backoff is random, up to a bound that starts at the duration of an attempt and doubles with each conflict. */
const maxBackoffMs = 250;

type Outcome<Result> = { readonly result: Result } | { readonly conflict: Uint8Array };

/** One call of `Namespace.transact`. */
export class Transact<In, Out, Result> {
  readonly #calls: Calls;
  readonly #view: View<In, Out>;
  readonly #work: (attempt: TransactionAttempt<In, Out>) => Result;
  readonly #options: CallOptions & { readonly timeoutMs: number };
  #attempts = 0;
  #lastAttemptMs = 0;

  constructor(
    calls: Calls,
    view: View<In, Out>,
    work: (attempt: TransactionAttempt<In, Out>) => Result,
    options: CallOptions | undefined,
  ) {
    this.#calls = calls;
    this.#view = view;
    this.#work = work;
    this.#options = calls.withSharedDeadline(options);
  }

  /** After a conflict, a Clerk's transactions of that key take turns, so that n of them need about 2n attempts, not n². */
  async run(): Promise<Awaited<Result>> {
    let outcome = await this.#attempt();
    while ("conflict" in outcome) {
      const key = outcome.conflict;
      outcome = await this.#calls.contenders.run(toQueueName(key), 1, this.#options, (wasQueued) =>
        this.#retry(key, wasQueued),
      );
    }
    return outcome.result;
  }

  /** Retries for as long as `key` is the cause of the conflict. */
  async #retry(key: Uint8Array, hasWaited: boolean): Promise<Outcome<Awaited<Result>>> {
    const { environment } = this.#calls;
    for (let conflicts = 0; ; conflicts++) {
      const boundMs = Math.min(maxBackoffMs, Math.max(1, this.#lastAttemptMs) * 2 ** conflicts);
      const backoffMs = hasWaited && conflicts === 0 ? 0 : environment.random() * boundMs;
      // An attempt that the deadline interrupts would leave the caller with an unknown outcome.
      if (this.#options.timeoutMs <= backoffMs + 2 * this.#lastAttemptMs)
        throw this.#toConflictError(key);
      if (backoffMs > 0) await this.#wait(backoffMs);
      const outcome = await this.#attempt();
      if (!("conflict" in outcome && equalBytes(outcome.conflict, key))) return outcome;
    }
  }

  async #attempt(): Promise<Outcome<Awaited<Result>>> {
    const { environment } = this.#calls;
    const startMs = environment.now();
    const state = new AttemptState(new ReadSet(this.#calls, this.#options));
    const transaction = new Transaction(this.#calls, this.#view);
    this.#attempts++;
    const settled = await this.#callFunction(state, transaction);
    const mustCommit = settled.status === "fulfilled" && state.hasSteps;
    const conflict =
      state.reads.compactedKey ??
      (await (mustCommit ? this.#commit(state, transaction) : state.reads.findChanged(0)));
    this.#lastAttemptMs = environment.now() - startMs;
    if (conflict !== undefined) return { conflict };
    if (settled.status === "rejected") throw settled.reason;
    return { result: settled.value };
  }

  /** Waits for the function only until the deadline. One that hangs would otherwise keep its turn forever. */
  async #callFunction(
    state: AttemptState,
    transaction: Transaction<In, Out>,
  ): Promise<PromiseSettledResult<Awaited<Result>>> {
    const { timeoutMs, signal } = this.#options;
    if (timeoutMs <= 0 || signal?.aborted)
      throw this.#toStopError("the transaction was not applied");
    let settled: PromiseSettledResult<Awaited<Result>> | undefined;
    const call = async (): Promise<Awaited<Result>> =>
      await this.#work(new TransactionAttempt(state, transaction));
    await this.#wait(
      timeoutMs,
      Promise.allSettled([call()]).then(([it]) => (settled = it)),
    );
    state.hasEnded = true;
    if (settled === undefined) {
      // A read has the same deadline, and its error says what is wrong with the cluster.
      await Promise.all(state.reads.pending);
      throw this.#toStopError(
        "the transaction was not applied, because its function has not returned",
      );
    }
    if (settled.status === "fulfilled" && state.reads.pending.size > 0)
      throw invalidArgument(
        "the function of transact returned while a read was in progress, so nothing was written: await every read",
      );
    return settled;
  }

  /** Returns the key of a conflict, if there was one. */
  async #commit(
    state: AttemptState,
    transaction: Transaction<In, Out>,
  ): Promise<Uint8Array | undefined> {
    const { seen } = state.reads;
    // A first attempt would otherwise overtake the transactions that wait for their turn, and could starve them.
    for (const { key } of this.#attempts === 1 ? seen : [])
      if (state.isWritten(key) && this.#calls.contenders.has(toQueueName(key))) return key;
    for (const { key, revision } of seen) transaction.checkStored(key, revision);
    const { ok, revision } = await transaction.commit(this.#options);
    if (ok) return undefined;
    if (seen.length === 1 && !state.hasConditions) return seen[0]!.key;
    const changed = await state.reads.findChanged(revision);
    if (changed !== undefined) return changed;
    throw new ClerkError("CHECK_FAILED", "the transaction was not applied");
  }

  #wait(ms: number, until: Promise<unknown> = new Promise(() => {})): Promise<void> {
    const timerMs = Math.min(Math.ceil(ms), maxTimerMs);
    return settleWithin(this.#calls.environment, timerMs, [until], this.#options.signal);
  }

  #toStopError(text: string): ClerkError {
    const { signal } = this.#options;
    return signal?.aborted
      ? new ClerkError("CANCELLED", text, { cause: signal.reason })
      : new ClerkError("TIMEOUT", text);
  }

  #toConflictError(key: Uint8Array): ClerkError {
    return new ClerkError(
      "CONFLICT",
      `the transaction was not applied, because ${quoteKey(key)} kept changing, or its revision left the history, and there is no time for attempt ${this.#attempts + 1}: read fewer keys, keep the function short, or raise timeoutMs`,
      { key: Buffer.from(key).toString() },
    );
  }
}

function toQueueName(key: Uint8Array): string {
  return `transact ${toLatin1(key)}`;
}

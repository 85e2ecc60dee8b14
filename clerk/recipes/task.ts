/** What the recipes share: a loop that outlasts errors and outages, and ways to wait in it. */
import { anyAborted, listenToAbort, stopListeningToAbort } from "../../lib/abortListeners.js";
import { keepProcessAlive } from "../../lib/environment.js";
import { setAsyncDispose } from "../../lib/asyncDispose.js";
import { backoffMs } from "../../lib/backoff.js";
import { asError, formatValue, getErrorCode } from "../../lib/errors.js";
import { clearTimeout, performance, setTimeout, sleep } from "../../lib/timers.js";
import { checkInteger, checkOptions, invalidArgument } from "../clerkError.js";
import type { Clock, Namespace, Transaction } from "../index.js";

/** A `Clerk` or a namespace with any codec. Each namespace has its own leaders, schedules and queues. */
export type AnyNamespace = Pick<Namespace, "clock" | "closed" | "election" | "lease" | "reserved">;

/** A transaction in any namespace of the same Clerk. */
export type AnyTransaction = Pick<
  Transaction<unknown, unknown, readonly unknown[], readonly unknown[]>,
  "in"
>;

/** Options of everything that runs in the background. */
export interface TaskOptions {
  /** Aborting it stops the task. */
  readonly signal?: AbortSignal | undefined;
  /**
   * Receives the errors of callbacks, and those of the cluster after which the task starts over. The message names the task, and
   * `cause` is the original error. Default: a process warning.
   */
  readonly onError?: ((error: Error) => void) | undefined;
}

/** Options of a task that holds a lease. */
export interface LeasedTaskOptions extends TaskOptions {
  /** How long the others wait for this process if it dies or hangs, in milliseconds. At least 1,000. Default: 10,000. */
  readonly ttlMs?: number | undefined;
}

const minRetryMs = 100;
const maxRetryMs = 5_000;
/** A long wait rereads the clock this often, in case it was set or the machine was suspended. */
const maxSleepMs = 60_000;
const maxCleanupMs = 2_000;

/** Nothing else refers to a signal from `anyAborted`, so it would be collected together with the code that waits for it. */
const awaitedSignals = new Set<{ readonly signal: AbortSignal }>();

export function keepingSignal<Result>(signal: AbortSignal, work: Promise<Result>): Promise<Result> {
  const holder = { signal };
  awaitedSignals.add(holder);
  return work.finally(() => awaitedSignals.delete(holder));
}

/** Waits only briefly for a write that an outage can hold up. It continues in the background, and may fail. */
export function tryCleanup(write: Promise<unknown>): Promise<void> {
  return new Promise((resolve) => {
    const timer = setTimeout(resolve, maxCleanupMs);
    const finish = (): void => resolve(clearTimeout(timer));
    write.then(finish, finish);
  });
}

/** Work in the background. It keeps the process alive until it is stopped, or its Clerk is closed. */
export class Task {
  /** Calls `stop` at the end of an `await using` block. */
  declare readonly [Symbol.asyncDispose]: () => Promise<void>;
  /** Aborted once the task has been told to stop. */
  readonly signal: AbortSignal;
  readonly #stopping = new AbortController();
  readonly #title: string;
  readonly #onError: (error: Error) => void;
  readonly #loops: Promise<void>[] = [];

  static {
    setAsyncDispose(this.prototype, function () {
      return this.stop();
    });
  }

  /** @internal */
  constructor(
    title: string,
    namespace: AnyNamespace,
    options: LeasedTaskOptions,
    ownOptions: Record<string, true>,
  ) {
    checkNamespace(namespace);
    checkOptions(title, options, { signal: true, onError: true, ...ownOptions });
    const { signal, ttlMs, onError = (error) => process.emitWarning(error) } = options;
    if (ttlMs !== undefined) checkInteger(ttlMs, 1_000, "ttlMs");
    this.signal = anyAborted(this.#stopping.signal, namespace.closed, ...(signal ? [signal] : []));
    this.#title = title;
    this.#onError = onError;
  }

  /** Stops the task, and waits for its callbacks, so they must not wait for it. Never rejects. Idempotent. */
  async stop(): Promise<void> {
    this.#stopping.abort();
    await Promise.all(this.#loops);
  }

  /** Calls `step` again and again, with a backoff after an error. @internal */
  repeat(step: () => Promise<void>): this {
    this.#loops.push(keepingSignal(this.signal, keepProcessAlive(this.#loop(step))));
    return this;
  }

  /** Ignores the errors that only result from stopping. @internal */
  report(cause: unknown, subject = ""): void {
    if (this.signal.aborted && isAbort(cause)) return;
    const { message } = asError(cause);
    const error = new Error(`${this.#title}${subject}: ${message}`, { cause });
    callSafely(
      () => this.#onError(error),
      (thrown) => process.emitWarning(asError(thrown)),
    );
  }

  async #loop(step: () => Promise<void>): Promise<void> {
    const { signal } = this;
    for (let failures = 0; !signal.aborted;) {
      const startedAt = performance.now();
      try {
        await step();
        failures = 0;
      } catch (error) {
        this.report(error);
        if (performance.now() - startedAt > maxRetryMs) failures = 0;
        const ms = backoffMs(failures++, minRetryMs, maxRetryMs, Math.random());
        await sleep(ms, signal);
      }
    }
  }
}

/** Lets one loop wait for news. A notification while it is not waiting ends its next wait. */
export class Wakeup {
  #isPending = false;
  #resume: (() => void) | undefined;

  readonly notify = (): void => {
    this.#isPending = true;
    this.#resume?.();
  };

  /** Also resolves when `signal` is aborted, and at `untilMs` on the clock. */
  async wait(signal: AbortSignal, clock?: Clock, untilMs = Infinity): Promise<void> {
    const listener = { onAbort: this.notify };
    listenToAbort(signal, listener);
    while (!this.#isPending && !signal.aborted) {
      const leftMs = untilMs - (clock?.now() ?? 0);
      if (leftMs <= 0) break;
      const resumed = new Promise<void>((resolve) => (this.#resume = resolve));
      const cancel = clock?.setTimer(Math.min(leftMs, maxSleepMs), this.#resume!);
      await keepingSignal(signal, resumed);
      cancel?.();
      // The clock was set back, so the caller may be waiting for the wrong time.
      if (untilMs - (clock?.now() ?? 0) > leftMs) break;
    }
    stopListeningToAbort(signal, listener);
    this.#isPending = false;
  }
}

export function isAbort(error: unknown): boolean {
  return (
    asError(error).name === "AbortError" || ["CLOSED", "CANCELLED"].includes(getErrorCode(error))
  );
}

/** Calls a function of the application, which may throw or reject. */
export function callSafely(callback: () => unknown, onError: (error: unknown) => void): void {
  new Promise((resolve) => resolve(callback())).catch(onError);
}

export function checkNamespace(namespace: AnyNamespace): void {
  if (typeof namespace?.reserved !== "function")
    throw invalidArgument("the first argument must be a Clerk, such as node.clerk, or a namespace");
}

export function checkName(name: string): void {
  if (typeof name !== "string" || name === "" || name.includes("/"))
    throw invalidArgument(`a name must be a nonempty string without "/", not ${formatValue(name)}`);
}

export function checkFunction(callback: unknown): void {
  if (typeof callback !== "function")
    throw invalidArgument(`expected a function, not ${formatValue(callback)}`);
}

/** Returns the message of an error in a length that is fit to be stored. */
export function summarize(error: unknown): string {
  return asError(error).message.slice(0, 1_000);
}

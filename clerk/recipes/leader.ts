import { once } from "node:events";
import { hostname } from "node:os";
import { anyAborted } from "../../lib/abortListeners.js";
import { maxTimerMs } from "../../lib/environment.js";
import { checkInteger } from "../checks.js";
import type { Leadership } from "../index.js";
import {
  checkFunction,
  checkName,
  Task,
  Wakeup,
  type AnyNamespace,
  type LeasedTaskOptions,
  resultsFromAbort,
  keepingSignal,
  tryCleanup,
} from "./task.js";

/** Options of `whileLeader`. */
export interface LeaderOptions extends LeasedTaskOptions {
  /**
   * How long `stop` waits for a callback whose signal it has aborted, in milliseconds. It then reports an error and lets
   * another process take over. At least 0, or Infinity. Default: 30,000.
   */
  readonly stopTimeoutMs?: number | undefined;
}

/** The leadership that this process holds. Pass it to `Transaction.holding` to fence a write. */
export interface Leader {
  /**
   * Aborted when the task is stopped, or before another process can take over. If this process is paused, the signal is
   * aborted only when it resumes, which may be after the takeover.
   */
  readonly signal: AbortSignal;
  /**
   * Aborted when the task no longer waits for the callback: `stopTimeoutMs` after a stop, or at a cron run's `timeoutMs`.
   * From then on, `holding` fails.
   */
  readonly overdue: AbortSignal;
  /** Fencing token, which increases with each new leader. */
  readonly token: number;
  /** The key that exists while this process is the leader. */
  readonly key: Uint8Array;
}

/**
 * Runs `work` in one process at a time. If this process loses the leadership, `leader.signal` is aborted, and the
 * process campaigns again once `work` has settled. If `work` throws, the error is reported and the next candidate takes
 * over. If `work` returns, this process remains the leader.
 *
 * ```ts
 * whileLeader(clerk, "importer", ({ signal }) => runImporter(signal));
 * ```
 * @param name the name of the election, without "/".
 * @throws ClerkError INVALID_ARGUMENT
 */
export function whileLeader(
  namespace: AnyNamespace,
  name: string,
  work: (leader: Leader) => unknown,
  options: LeaderOptions = {},
): Task {
  const task = new Task(`leader "${name}"`, namespace, options, {
    ttlMs: true,
    stopTimeoutMs: true,
  });
  checkName(name);
  checkFunction(work);
  const campaign = toCampaign(name, task, options);
  return task.repeat(() =>
    lead(namespace, campaign, async (leader) => {
      const { signal, overdue } = leader;
      // The loss is reported at once, because `work` may never settle.
      const reportLoss = (): void => task.report(signal.reason);
      signal.addEventListener("abort", reportLoss);
      try {
        await Promise.race([work(leader), once(overdue, "abort")]);
        overdue.throwIfAborted();
        await new Wakeup().wait(signal, namespace.clock);
      } catch (error) {
        if (!resultsFromAbort(error, leader.signal)) throw error;
      } finally {
        signal.removeEventListener("abort", reportLoss);
      }
    }),
  );
}

interface Campaign {
  readonly name: string;
  readonly signal: AbortSignal;
  readonly ttlMs: number | undefined;
  readonly stopTimeoutMs?: number;
  /** What `Election.leader` returns. */
  readonly value?: string;
}

export function toCampaign(name: string, { signal }: Task, options: LeaderOptions): Campaign {
  const { ttlMs, stopTimeoutMs = 30_000 } = options;
  if (stopTimeoutMs !== Infinity) checkInteger(stopTimeoutMs, 0, "stopTimeoutMs");
  return { name, signal, ttlMs, stopTimeoutMs };
}

/** Wins an election, calls `work`, and resigns. A stop aborts `leader.signal`, but not `leadership.signal`. */
export async function lead(
  namespace: AnyNamespace,
  campaign: Campaign,
  work: (leader: Leader, leadership: Leadership) => Promise<void>,
): Promise<void> {
  const { name, value = describeProcess(), stopTimeoutMs = Infinity, ...options } = campaign;
  const leadership = await namespace.election(name).campaign(value, options);
  const signal = anyAborted(leadership.signal, options.signal);
  const overdue = new AbortController();
  const leader: Leader = {
    overdue: overdue.signal,
    token: leadership.token,
    key: leadership.key,
    get signal() {
      // The expiry timer may be late. Reading the lease's signal checks for expiry right now.
      return leadership.signal.aborted ? leadership.signal : signal;
    },
  };
  const giveUp = (): void =>
    overdue.abort(
      new Error(
        `still running ${stopTimeoutMs} ms after the stop: make the callback obey its signal`,
      ),
    );
  let cancelTimer: (() => void) | undefined;
  const onStop = (): void => {
    if (stopTimeoutMs <= maxTimerMs) cancelTimer = namespace.clock.setTimer(stopTimeoutMs, giveUp);
  };
  options.signal.addEventListener("abort", onStop);
  try {
    signal.throwIfAborted();
    await keepingSignal(signal, work(leader, leadership));
  } finally {
    options.signal.removeEventListener("abort", onStop);
    cancelTimer?.();
    await tryCleanup(leadership.resign());
  }
}

export function describeProcess(): string {
  return `${hostname()} ${process.pid}`;
}

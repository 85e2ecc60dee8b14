/** Counts the jobs of a queue, and waits until none are left. */

import { getErrorCode } from "../../../lib/errors.js";
import { performance, sleep } from "../../../lib/timers.js";
import { ClerkError } from "../../clerkError.js";
import type { CallOptions, Clock, KeyRange } from "../../index.js";
import { getDelayedRanges, pauseKey, prefixes, type QueueStore } from "./keys.js";

/** The number of jobs in each state, at one revision. */
export interface QueueCounts {
  /** Jobs that wait for a worker. */
  readonly waiting: number;
  /** Jobs that wait for their delay or their next attempt. */
  readonly delayed: number;
  /** Jobs that a worker has claimed. */
  readonly active: number;
  /** Dead letters: jobs that have failed, and are no longer retried automatically. */
  readonly dead: number;
  /** The number of running `work` calls, in all processes. */
  readonly workers: number;
  /** Present only while the queue is paused. */
  readonly paused?: true;
  /** For a pause with a duration, the milliseconds that are left of it. */
  readonly resumesInMs?: number;
}

/** Options of `Queue.idle`. */
export interface IdleOptions extends CallOptions {
  /** Does not wait for delayed jobs, which include those that await a retry. Default: false. */
  readonly ignoreDelayed?: boolean | undefined;
  /**
   * How long to wait, in milliseconds of real time. Default: as long as the jobs take, unless the cluster is unavailable
   * for the Clerk's `timeoutMs`. `Infinity` also outlasts any outage.
   */
  readonly timeoutMs?: number | undefined;
}

const maxPollMs = 500;

/** `isExact` is false if the counts come from several revisions, because the first was compacted. */
export async function countJobs(
  store: QueueStore,
  clock: Clock,
  options: CallOptions | undefined,
): Promise<{ counts: QueueCounts; isExact: boolean }> {
  const steps = store.transaction().readRange({ prefix: prefixes.workers });
  const { revision, reads } = await steps.read(pauseKey).commit(options);
  const [workers, pause] = reads;
  const nowMs = clock.now();
  let isExact = true;
  const count = (range: KeyRange) =>
    store.count(range, { ...options, revision }).catch((error: unknown) => {
      if (getErrorCode(error) !== "COMPACTED") throw error;
      isExact = false;
      return store.count(range, options);
    });
  const countDelayed = async (prefix: string) =>
    (await Promise.all(getDelayedRanges(prefix, nowMs).map(count))).reduce((a, b) => a + b);
  const [live, notDue, active, activeNotDue, dead] = await Promise.all([
    count({ prefix: prefixes.due }),
    countDelayed(prefixes.due),
    count({ prefix: prefixes.claims }),
    // A worker whose clock is ahead may have claimed jobs that are not yet due by this process's clock.
    countDelayed(prefixes.claims),
    count({ prefix: prefixes.dead }),
  ]);
  const delayed = Math.max(0, notDue - activeNotDue);
  const waiting = Math.max(0, live - delayed - active);
  const counts: QueueCounts = {
    waiting,
    delayed,
    active,
    dead,
    workers: workers!.length,
    ...(pause !== undefined && { paused: true }),
    ...(pause?.ttlMs !== undefined && { resumesInMs: pause.ttlMs }),
  };
  return { counts, isExact };
}

/** Polls, because a watch would receive every job of a backlog, and would not see a delayed job become due. */
export async function waitUntilIdle(
  store: QueueStore,
  clock: Clock,
  name: string,
  options: IdleOptions,
): Promise<QueueCounts> {
  // Without a timeout, the wait has no end, but each request has the Clerk's.
  const { signal, timeoutMs } = options;
  const limits: CallOptions =
    timeoutMs === undefined ? { signal } : store.withSharedDeadline(options);
  const startMs = performance.now();
  for (let latest: QueueCounts | undefined; ;) {
    const { counts, isExact } = await countJobs(store, clock, limits).catch((error: unknown) => {
      throw latest && getErrorCode(error) === "TIMEOUT" ? notIdle(name, latest, error) : error;
    });
    const delayed = options.ignoreDelayed ? 0 : counts.delayed;
    if (isExact && counts.waiting + counts.active + delayed === 0) return counts;
    latest = counts;
    const pollMs = Math.min(1 + (performance.now() - startMs) / 4, maxPollMs);
    const leftMs = limits.timeoutMs ?? Infinity;
    await sleep(Math.max(0, Math.min(pollMs, leftMs)), limits.signal);
    if (leftMs <= pollMs && !limits.signal?.aborted) throw notIdle(name, counts);
  }
}

function notIdle(name: string, counts: QueueCounts, cause?: unknown): ClerkError {
  const { waiting, delayed, active, dead, workers } = counts;
  const numbers = `${waiting} waiting, ${delayed} delayed, ${active} active, ${dead} dead, workers: ${workers}`;
  const advice =
    cause === undefined ? advise(counts) : "The cluster has not answered the last count in time";
  return new ClerkError("TIMEOUT", `queue "${name}" is not idle (${numbers}). ${advice}`, {
    cause,
  });
}

function advise({ waiting, active, workers, paused }: QueueCounts): string {
  if (active > 0)
    return "Raise timeoutMs, or remove a job that hangs with cancel(id, { force: true })";
  if (paused) return "It is paused: call resume()";
  if (workers === 0) return "Start a worker with work()";
  return waiting > 0 ? "Raise timeoutMs" : "Raise timeoutMs, or pass ignoreDelayed: true";
}

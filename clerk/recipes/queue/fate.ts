/** Decides what becomes of a job after a run. */

import { isError, matchAcrossCopies } from "../../../lib/errors.js";
import { checkInteger } from "../../checks.js";
import type { RunOutcome } from "../run.js";
import type { JobRecord } from "./keys.js";

/** A handler throws this to make its job a dead letter without further attempts. */
export class UnrecoverableError extends Error {
  /** Identifies the error, even if it comes from another copy of this package. */
  override name = "UnrecoverableError";

  static {
    matchAcrossCopies(this, "UnrecoverableError");
  }
}

/**
 * A handler throws this to run its job again later, without using an attempt. The job keeps its ID and priority.
 *
 * ```ts
 * if (response.status === 429) throw new PostponeError(30_000);
 * ```
 */
export class PostponeError extends Error {
  /** Identifies the class in logs and stack traces. */
  override name = "PostponeError";
  /** How many milliseconds the job waits. */
  readonly delayMs: number;

  /** Takes a delay like the `delayMs` of `Queue.enqueue`. @throws ClerkError INVALID_ARGUMENT for NaN or Infinity. */
  constructor(delayMs: number) {
    super("the handler has postponed its job");
    this.delayMs = roundDelay(delayMs, "the delay of a PostponeError");
  }

  static {
    matchAcrossCopies(this, "PostponeError");
  }
}

/** Accepts a computed delay, which may have a fraction or lie in the past. @throws ClerkError INVALID_ARGUMENT */
export function roundDelay(ms: number, name: string): number {
  const rounded = typeof ms === "number" ? Math.max(0, Math.ceil(ms)) : ms;
  checkInteger(rounded, 0, name);
  return rounded;
}

/** What the worker knows when a run has ended. */
export interface RunReport {
  readonly outcome: RunOutcome;
  /** Whether this process has stalled until its lease expired. */
  readonly hasStalled: boolean;
  /** Whether the run was aborted because the worker has stopped or lost its lease. */
  readonly wasInterrupted: boolean;
  /** Whether the process had an uncaught exception during the run, which the job may have caused. */
  readonly isSuspect: boolean;
  /** Whether a full store has rejected a `job.commit`. */
  readonly lackedSpace: boolean;
}

/**
 * - "finished": the job is deleted.
 * - "retried", "dead": the attempt counts, and the job is delayed or becomes a dead letter.
 * - "postponed": the job is delayed as its handler has asked, uncharged.
 * - "released", "skipped": the job keeps its place, uncharged. This worker avoids a skipped job for a while.
 * - "lost": the job keeps its place, and its next claim counts the run as lost.
 */
export type Fate = "finished" | "retried" | "dead" | "postponed" | "released" | "skipped" | "lost";

type Counts = Pick<JobRecord, "attempts" | "losses">;
type Limits = Readonly<Record<"maxAttempts" | "maxLosses", number>>;

/** @param counts those from before the run. */
export function decideFate(report: RunReport, counts: Counts, limits: Limits): Fate {
  const { outcome } = report;
  if (outcome.status === "returned") return "finished";
  const ifCutOff = report.isSuspect ? "lost" : "released";
  if (outcome.status === "abandoned") return ifCutOff;
  if (outcome.status === "threw") {
    if (isUnrecoverable(outcome.error)) return "dead";
    // Otherwise, a job that blocks the event loop of the only worker would be retried forever.
    if (report.hasStalled) return "lost";
    if (outcome.error instanceof PostponeError) return "postponed";
    if (report.wasInterrupted) return ifCutOff;
    // This is not the job's fault, even if the handler threw another error.
    if (report.lackedSpace) return "skipped";
  }
  return isExhausted({ ...counts, attempts: counts.attempts + 1 }, limits) ? "dead" : "retried";
}

export function isExhausted({ attempts, losses }: Counts, limits: Limits): boolean {
  return attempts >= limits.maxAttempts || losses >= limits.maxLosses;
}

function isUnrecoverable(error: unknown): boolean {
  return (
    error instanceof UnrecoverableError || (isError(error) && error.name === "UnrecoverableError")
  );
}

/** Decides what becomes of a job after a run. */

import { isError, matchAcrossCopies } from "../../../lib/errors.js";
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
 * - "released", "postponed": the job keeps its place, uncharged. This worker skips a postponed job for a while.
 * - "lost": the job keeps its place, and its next claim counts the run as lost.
 */
export type Fate = "finished" | "retried" | "dead" | "released" | "postponed" | "lost";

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
    if (report.wasInterrupted) return ifCutOff;
    // This is not the job's fault, even if the handler threw another error.
    if (report.lackedSpace) return "postponed";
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

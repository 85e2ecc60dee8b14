/** A cron job has one record, at the reserved key `cron/NAME`. Its runner is the leader of the election of the same name. */

export const cronPrefix = "cron/";

/** One run of a cron job. Times are Unix milliseconds, by the clock of its process. */
export interface CronRun {
  /** See `CronTick.scheduledAt`. */
  readonly scheduledMs: number;
  /** When the tick was claimed. */
  readonly startedMs: number;
  /** Absent until the job has returned, thrown or timed out. */
  readonly finishedMs?: number;
  /**
   * A run is interrupted if its process has died or lost its lease, or if it has used its signal and returned after the
   * abort. It is stopped if it has thrown or hung after `stop`.
   */
  readonly status: "running" | "succeeded" | "failed" | "interrupted" | "stopped";
  /** The host name, the process ID, and a random ID of the run. */
  readonly runner: string;
  /** The job's exception, with its stack and causes. */
  readonly error?: string;
}

/** A time interval that excludes its start and includes its end. */
export type Span = readonly [afterMs: number, throughMs: number];

export interface StoredSchedule {
  readonly expression: string;
  readonly timeZone: string;
  /** When the process that stored the expression first declared it. Ticks before this time don't count as missed, and are never run. */
  readonly sinceMs: number;
}

export interface CronRecord extends StoredSchedule {
  /**
   * The schedule of the process that started last, once an earlier process has stored its own again. In a rolling
   * deployment, the outgoing version may write last, and the new one must still make up for a tick that it misses.
   */
  readonly displaced?: StoredSchedule | undefined;
  /**
   * The claimed ticks, in order. If only the latest were stored, a process whose clock is far ahead would claim a
   * future tick, and all ticks before it would count as claimed.
   */
  readonly claimed: readonly Span[];
  readonly lastRun?: CronRun;
  /** The tick after the last run, by which the admin UI detects a missed one. Infinity is stored as null. */
  readonly nextMs: number | null;
  /**
   * The first characters of the previous run's error, kept during a run. Without them, a job that always hangs until
   * its timeout would always be shown as running, and never with an error.
   */
  readonly previousError?: string | undefined;
}

import { runInNewContext } from "node:vm";
import { performance, yieldToEventLoop } from "../../../lib/timers.js";

const maxEvaluationMs = 50;
/** No further expression is evaluated after this much time. */
const maxTotalMs = 500;

/**
 * Evaluates stored cron expressions. Any client may have written one that matches no date, which would block the node's
 * thread for about a second, so each evaluation has a timeout.
 */
export class TickFinder {
  #leftMs = maxTotalMs;

  /** Returns null if the schedule is malformed, has no further tick, or exceeds a limit. */
  async findAfter(ms: number, expression: unknown, timeZone: unknown): Promise<number | null> {
    if (this.#leftMs <= 0 || typeof expression !== "string" || typeof timeZone !== "string")
      return null;
    // Loaded lazily, because most nodes never see a missed tick.
    const { parseSchedule } = await import("../../../clerk/recipes/cronSchedule.js");
    const find = (): number | undefined =>
      parseSchedule(expression, timeZone).nextRun(new Date(ms))?.getTime();
    await yieldToEventLoop();
    const startedMs = performance.now();
    try {
      // The first use of a time zone loads its data, which must not count toward the timeout.
      Intl.DateTimeFormat("en-US", { timeZone });
      return (
        (runInNewContext("find()", { find }, { timeout: maxEvaluationMs }) as number | undefined) ??
        null
      );
    } catch {
      return null;
    } finally {
      this.#leftMs -= performance.now() - startedMs;
    }
  }
}

import { Cron } from "croner";

/** Evaluating an expression that matches no date takes about a second. @throws Error if it is malformed. */
export function parseSchedule(expression: string, timeZone: string): Cron {
  // With this rule, a list or a range of times runs once when daylight saving time skips or repeats one, as in Debian.
  return new Cron(expression, { timezone: timeZone, fixedTimeRule: "no-wildcard" });
}

import { checkInteger } from "../checks.js";

/** Long enough for the election timeout after a leader has hung (up to 2 s), the election, and a retry. */
const defaultTimeoutMs = 4_000;

/**
 * Returns the options for an adapter's calls. With the Clerk's default timeout, a web request would hang for 30 s
 * during an outage.
 */
export function toLimits(timeoutMs = defaultTimeoutMs): { readonly timeoutMs: number } {
  if (timeoutMs !== Infinity) checkInteger(timeoutMs, 1, "timeoutMs");
  return { timeoutMs };
}

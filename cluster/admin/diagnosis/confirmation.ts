/**
 * One poll is no diagnosis. It may overlap an election, a reconnect or a stall of the polling process, and then blames
 * healthy nodes. A finding about connectivity therefore counts only once the next poll has it too.
 */

import { delay, type Environment } from "../../../lib/environment.js";
import type { FindingId } from "../../../lib/findings.js";
import type { Finding } from "../apiTypes.js";
import { getFindingKey } from "../findingLog.js";

const doubtfulFindings: ReadonlySet<FindingId> = new Set([
  "no-leader",
  "node-down",
  "node-unreachable",
  "node-cut-off",
  "links-broken",
  "node-stalled",
  "node-behind",
]);
/** The second poll starts this long after the first has started. An election or a reconnect is shorter. */
const intervalMs = 600;
const minPauseMs = 100;
/** A cluster whose faults keep changing must not go unreported. */
const maxPolls = 3;

/**
 * Polls until the doubtful findings of a poll are confirmed, and returns that poll.
 * @param known the findings that were confirmed earlier, and need no second poll.
 */
export async function pollUntilConfirmed<Poll extends { readonly findings: readonly Finding[] }>(
  environment: Pick<Environment, "now" | "setTimer">,
  poll: () => Promise<Poll>,
  known: readonly Finding[] = [],
): Promise<Poll> {
  let seen = known;
  for (let polls = 1; ; polls++) {
    const startedMs = environment.now();
    const result = await poll();
    const keys = new Set(seen.map(getFindingKey));
    const isNew = (it: Finding): boolean =>
      doubtfulFindings.has(it.id) && !keys.has(getFindingKey(it));
    if (polls === maxPolls || !result.findings.some(isNew)) return result;
    seen = result.findings;
    await delay(environment, Math.max(minPauseMs, startedMs + intervalMs - environment.now()));
  }
}

/** The rule of progress: in a healthy cluster, an instance that could start a job or a tick does so soon. */

import { getId, isDelayed, parsePosition, prefixes } from "../../../clerk/recipes/queue/keys.js";
import type { AppProcess } from "./appProcess.js";
import { patiently, slackMs, type RecipeContext } from "./context.js";
import type { LeaderWork } from "./leaderWork.js";
import type { QueueWork } from "./queueWork.js";

const maxIdleMs = 2_000;
/** After an outage or a full store, a task may first have to finish a backoff. */
const maxBackoffMs = 5_000;

interface Observed {
  readonly context: RecipeContext;
  readonly observer: AppProcess;
  readonly queue: QueueWork;
  readonly leaders: LeaderWork;
  /** The instances that are connected, and not stopping. */
  readonly listApps: () => AppProcess[];
}

/** Samples the store until the observer is closed, and fails the run if the same work stays available for too long. */
export async function checkProgress(observed: Observed): Promise<void> {
  const { context, observer } = observed;
  const { clock, profile } = context;
  const isMild = ["restarts", "deaths", "clocks"].includes(profile);
  const maxMs = maxIdleMs + (isMild ? 0 : maxBackoffMs);
  for (let firstSeen = new Map<string, number>(); !observer.isDead; await observer.sleep(slackMs)) {
    const available = await listAvailable(observed);
    firstSeen = new Map(available.map((work) => [work, firstSeen.get(work) ?? clock.now]));
    for (const [work, sinceMs] of firstSeen)
      context.check(clock.now - sinceMs < maxMs, `no progress: ${work}`);
  }
}

/** Describes what each instance could start now. A description changes whenever there is progress. */
async function listAvailable({ context, observer, queue, leaders, listApps }: Observed) {
  const { clock, profile, isHealed } = context;
  if (profile === "all" && !isHealed) return [];
  const [{ clerk }, sentMs] = [observer, clock.now];
  const { reads } = await clerk
    .transaction()
    .readRange({ prefix: "filler" })
    .in(clerk.reserved("queues/jobs/"))
    .readRange({ prefix: prefixes.due })
    .readRange({ prefix: prefixes.claims })
    .in(clerk.reserved("elections/"))
    .readRange({ prefix: "cron" })
    .commit(patiently);
  const [filler = [], due = [], claims = [], candidates = []] = reads;
  if (filler.length > 0 || clock.now - sentMs > slackMs) return [];
  // A process notices a change of its clock only within a minute, so ignore all work that depends on the time.
  const hasTrueClocks = profile !== "clocks" && profile !== "all";
  const claimed = claims.map(({ key }) => parsePosition(key));
  const waiting = due
    .map(({ key }) => parsePosition(key)!)
    .filter((it) => !claimed.includes(it) && !isDelayed(it, hasTrueClocks ? clerk.clock.now() : 0));
  const available: string[] = [];
  for (const app of listApps().filter((it) => it.hasRunFor(slackMs))) {
    for (const id of waiting.map(getId))
      if (queue.history.mayStart(app, id))
        available.push(
          `${app.name} does not start ${id} after ${queue.history.countRuns(app)} runs`,
        );
    if (hasTrueClocks && candidates.length === 0 && leaders.mayStartTick(app))
      available.push(`${app.name} starts no tick after ${leaders.tickCount} ticks`);
  }
  return available;
}

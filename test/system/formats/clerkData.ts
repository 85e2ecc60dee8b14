/** One example of everything that recipes, feeds, locks and adapters store. See README.md. */

import { promisify } from "node:util";
import type { SessionData } from "express-session";
import { RateLimitStore } from "../../../clerk/adapters/expressRateLimit.js";
import { ClerkStore } from "../../../clerk/adapters/expressSession.js";
import { KeyvClerk } from "../../../clerk/adapters/keyv.js";
import { Feed, type Clerk, type Clock, type Namespace } from "../../../clerk/index.js";
import { cron, listSchedules, Queue, UnrecoverableError } from "../../../clerk/recipes/index.js";
import { eventually } from "../../support/eventually.js";
import { ManualClock } from "../../support/manualClock.js";
import { centuryMs, dayMs } from "./fixtures.js";

export const hourMs = dayMs / 24;
export const hourly = "0 * * * *";
/** The time of the last cron tick and of all jobs. */
export const writtenAt = "2027-01-01T02:00:00Z";
/** Has both characters that a lock's key escapes. */
export const lockName = "a/b%";
export const session = { cookie: { originalMaxAge: null, path: "/" }, user: "Ada" } as SessionData;
/** The second name is long enough to be hashed. */
export const limitedClients = ["10.0.0.1", "x".repeat(64)];

export const hookLimit = { max: 1, windowMs: centuryMs };

const leased = { ttlMs: 10 * dayMs };
const tasks = { ...leased, timeoutMs: Infinity, stopTimeoutMs: 1, onError() {} };
const hang = () => new Promise(() => {});

/** Throws without a stack, which would have the paths of this machine. */
function fail(error: Error): never {
  throw Object.assign(error, { stack: String(error) });
}

export function openAdapters(clerk: Clerk) {
  const limiter = new RateLimitStore(clerk, { prefix: "limit/", timeoutMs: Infinity });
  limiter.init({ windowMs: centuryMs });
  const cache = Object.assign(new KeyvClerk(clerk, { timeoutMs: Infinity }), { namespace: "a/b" });
  return {
    limiter,
    cache,
    sessions: new ClerkStore(clerk, { ttlMs: centuryMs, timeoutMs: Infinity }),
  };
}

/** Leaves a job and a cron run in progress, and locks held, until the Clerk is closed. */
export async function writeClerkData(connect: (clock: Clock) => Clerk): Promise<void> {
  const clock = new ManualClock("2027-01-01T00:00:00Z");
  const clerk = connect(clock);
  await writeDeployment(clerk.namespace("tenant/"), clock);
  await writeCronRecords(clerk, clock);
  await writeJobs(new Queue(clerk.namespace("app/"), "mail"));
  await writeControls(new Queue(clerk.namespace("tenant/"), "hooks"));

  await new Feed(clerk.namespace("app/"), "events").append({ user: "Ada" });
  await clerk.namespace("app/").lock(lockName, leased);
  await clerk.lock("semaphore", { ...leased, permits: 2 });
  await clerk.election("primary").campaign("Ada", leased);

  const { limiter, cache, sessions } = openAdapters(clerk);
  for (const client of limitedClients) await limiter.increment(client);
  await cache.set("user", '{"value":"Ada"}', centuryMs);
  await promisify(sessions.set.bind(sessions))("id", session);
}

function waitForIdleJobs(clock: ManualClock, count: number): Promise<unknown> {
  return eventually(
    "the cron jobs to wait for their tick",
    async () => clock.timers.size === count,
  );
}

/** Leaves a cron job whose outgoing, yearly schedule has displaced the hourly one. */
async function writeDeployment(namespace: Namespace, clock: ManualClock): Promise<void> {
  const older = cron(namespace, "deployed", "0 0 1 1 *", () => {}, tasks);
  await waitForIdleJobs(clock, 1);
  const newer = cron(namespace, "deployed", hourly, () => {}, tasks);
  await waitForIdleJobs(clock, 2);
  await newer.stop();
  clock.jump(60_000);
  await waitForIdleJobs(clock, 1);
  await older.stop();
  clock.jump(-60_000);
}

async function writeCronRecords(clerk: Clerk, clock: ManualClock): Promise<void> {
  const jobs = {
    failed: () => fail(new Error("no report")),
    running: () => (clock.now() < Date.parse(writtenAt) ? fail(new Error("no report")) : hang()),
    succeeded() {},
  };
  for (const [name, job] of Object.entries(jobs)) cron(clerk, name, hourly, job, tasks);
  for (let tick = 0; tick < 2; tick++) {
    await waitForIdleJobs(clock, 3);
    clock.jump(hourMs);
  }
  await waitForIdleJobs(clock, 2);
  await eventually("the last runs to be recorded", async () =>
    (await listSchedules(clerk)).every(({ name, lastRun }) => lastRun?.status === name),
  );
}

async function writeJobs(queue: Queue<string>): Promise<void> {
  const enqueue = async (id: string, state: string, delayMs = 0): Promise<void> => {
    await queue.enqueue(`to ${id}`, { id, delayMs });
    await eventually(`a ${state} job`, async () => (await queue.get(id))?.state === state);
  };
  queue.work(({ id }) => {
    if (id === "active") return hang();
    return fail(id === "dead" ? new UnrecoverableError("no address") : new Error("no server"));
  }, tasks);
  await enqueue("dead", "dead");
  await enqueue("retried", "delayed");
  await enqueue("active", "active");
  await enqueue("waiting", "waiting");
  await enqueue("delayed", "delayed", hourMs);
}

/** Leaves a queue paused, at its rate limit, and with jobs of each priority. */
async function writeControls(queue: Queue<string>): Promise<void> {
  await queue.enqueue("", { id: "done" });
  const worker = queue.work(() => {}, { ...tasks, limit: hookLimit });
  await eventually("a finished job", async () => (await queue.get("done")) === undefined);
  await worker.stop();
  await queue.pause();
  for (const priority of ["low", "high"] as const)
    await queue.enqueue("", { id: priority, priority });
  await queue.enqueue("", { id: "later", priority: "high", delayMs: hourMs });
}

/** Jobs, cron records, locks and the adapters' values outlive an upgrade, and two releases share them during one. */

import { readdirSync } from "node:fs";
import { promisify } from "node:util";
import { describe, expect, test } from "vitest";
import type { Clerk } from "../../../clerk/index.js";
import { cron, listQueues, listSchedules, Queue } from "../../../clerk/recipes/index.js";
import { getLimitPrefix } from "../../../clerk/recipes/queue/limitKeys.js";
import { packageVersion } from "../../../lib/version.js";
import { reservedPrefix } from "../../../proto/keyValue.js";
import { eventually } from "../../support/eventually.js";
import { startNodes } from "../../support/fixtures.js";
import { ManualClock } from "../../support/manualClock.js";
import { tempDir } from "../../support/tempDir.js";
import {
  hookLimit,
  hourly,
  hourMs,
  limitedClients,
  lockName,
  openAdapters,
  session,
  writeClerkData,
  writtenAt,
} from "./clerkData.js";
import { dayMs, fixturesDir, loadDirectory, patient, smallFiles } from "./fixtures.js";

const writtenMs = Date.parse(writtenAt);

async function open(version: string) {
  const dataDir = loadDirectory(version, "clerk", tempDir());
  const cluster = await startNodes(1, smallFiles, { dataDir });
  const clock = new ManualClock(writtenAt);
  const clerk = cluster.clerk({ ...patient, clock });
  return { cluster, clock, clerk, app: clerk.namespace("app/") };
}

/** Returns a line for each key, with placeholders for whatever is random. */
async function describeLayout(clerk: Clerk): Promise<string[]> {
  const lines = [];
  for (const prefix of ["", reservedPrefix])
    for await (const { key, value, lease, ttlMs } of clerk.list({ prefix }))
      lines.push(
        `${key} = ${value}${lease ? " (lease)" : ttlMs ? " (TTL)" : ""}`
          .replace(/"runner":"[^"]*"(.*?) *$/, '"runner":"PROCESS"$1')
          .replace(/\{"host":.*\}/, "PROCESS")
          .replace(/((?:locks|elections\/cron).* = ).*(?= \(lease)/, "$1PROCESS")
          .replace(/\d{4}(?=-\w{24}\/retried)/, "BACKOFF")
          .replace(/-\w{24}\//, "-UNIQUE/")
          .replace(/(?<=[/ ])[\da-f]{8,16}(?= |$)/, "LEASE"),
      );
  return lines;
}

test("this version stores what its fixture holds", async () => {
  const cluster = await startNodes(1, smallFiles);
  await writeClerkData((clock) => cluster.clerk({ ...patient, clock }));
  const { clerk } = await open(packageVersion());
  expect(await describeLayout(cluster.clerk(patient))).toEqual(await describeLayout(clerk));
});

describe.each(readdirSync(fixturesDir))("version %s", (version) => {
  test("jobs keep their state, and all of them run", async () => {
    const { cluster, clock, app } = await open(version);
    const queue = new Queue<string>(app, "mail");
    expect(await listQueues(app)).toHaveLength(1);
    expect(await queue.counts()).toEqual({
      waiting: 1,
      delayed: 2,
      active: 1,
      dead: 1,
      workers: 1,
    });
    for (const job of [
      { id: "waiting", state: "waiting", attempts: 0, dueMs: writtenMs },
      { id: "delayed", state: "delayed", attempts: 0, dueMs: writtenMs + hourMs },
      { id: "active", state: "active", attempts: 0 },
      { id: "retried", state: "delayed", attempts: 1, error: expect.stringContaining("no server") },
      { id: "dead", state: "dead", attempts: 1, error: expect.stringContaining("no address") },
    ])
      expect(await queue.get(job.id)).toMatchObject({ ...job, message: `to ${job.id}` });

    // The old worker's lease expires, so the run of its job counts as lost.
    await cluster.advanceTime(20 * dayMs);
    clock.jump(hourMs);
    await queue.retry("dead");
    const attempts: Record<string, number> = {};
    queue.work(({ id, attempt }) => (attempts[id] ??= attempt), { onError() {} });
    await eventually("five runs", async () => Object.keys(attempts).length === 5);
    expect(attempts).toEqual({ waiting: 1, delayed: 1, active: 2, retried: 2, dead: 1 });
  });

  test("cron jobs keep their last runs, repeat no tick, and make up for a missed one", async () => {
    const { clock, clerk } = await open(version);
    const schedules = ["failed", "running", "succeeded"].map((name) => ({
      name,
      expression: hourly,
      timeZone: "UTC",
      lastRun: { status: name, scheduledMs: writtenMs, startedMs: writtenMs },
    }));
    expect(await listSchedules(clerk)).toMatchObject(schedules);

    const runs: [string, number][] = [];
    for (const name of ["succeeded", "failed"]) {
      clock.jump(0.75 * hourMs);
      const task = cron(clerk, name, hourly, (tick) => runs.push([name, +tick.scheduledAt]));
      await eventually("the wait for the next tick", async () => clock.timers.size > 0);
      await task.stop();
    }
    expect(runs).toEqual([["failed", writtenMs + hourMs]]);
  });

  test("locks, permits and leaderships are still held", async () => {
    const { clerk, app } = await open(version);
    expect(await app.tryLock(lockName)).toBeUndefined();
    const options = { permits: 2, ttlMs: dayMs };
    expect(await clerk.tryLock("semaphore", options)).toBeDefined();
    expect(await clerk.tryLock("semaphore", options)).toBeUndefined();
    expect(await clerk.election("primary").leader()).toBe("Ada");
  });

  test("the adapters find their values", async () => {
    const { limiter, cache, sessions } = openAdapters((await open(version)).clerk);
    for (const client of limitedClients)
      expect(await limiter.increment(client)).toMatchObject({ totalHits: 2 });
    expect(await cache.get("user")).toBe('{"value":"Ada"}');
    expect(await promisify(sessions.get.bind(sessions))("id")).toEqual(session);
  });
});

const sinceControls = readdirSync(fixturesDir).filter((it) => !["0.1.0", "0.2.0"].includes(it));

test.each(sinceControls)("version %s keeps pauses, rate limits and priorities", async (version) => {
  const { clock, clerk } = await open(version);
  const queue = new Queue<string>(clerk.namespace("tenant/"), "hooks");
  expect(await queue.counts()).toMatchObject({ paused: true, waiting: 2, delayed: 1 });
  await queue.resume();
  clock.jump(hourMs);
  const runs: string[] = [];
  // One run is stored, so this limit admits two more. The counter of 0.3.0 is neither read nor changed.
  const worker = queue.work(({ id }) => runs.push(id), { limit: { ...hookLimit, max: 3 } });
  const expected = version === "0.3.0" ? ["high", "later", "low"] : ["high", "later"];
  await eventually("the runs", async () => runs.length >= expected.length);
  await worker.stop();
  expect(runs).toEqual(expected);
  const store = clerk.namespace("tenant/").reserved("queues/hooks/");
  const counters = await store.list({ prefix: getLimitPrefix(hookLimit.windowMs) }).toArray();
  expect(counters.map((counter) => counter.version)).toEqual([1, 1, 1]);
  expect(await store.get(`gates/limit-${hookLimit.windowMs}`)).toBe(
    version === "0.3.0" ? "1" : undefined,
  );
});

const sinceDisplaced = sinceControls.filter((it) => !["0.3.0", "0.4.0"].includes(it));

test.each(sinceDisplaced)(
  "version %s keeps a displaced schedule's missed tick",
  async (version) => {
    const { clock, clerk } = await open(version);
    const runs: number[] = [];
    clock.jump(hourMs / 2);
    cron(clerk.namespace("tenant/"), "deployed", hourly, (tick) => runs.push(+tick.scheduledAt));
    await eventually("the wait for the next tick", async () => clock.timers.size > 0);
    expect(runs).toEqual([writtenMs]);
  },
);

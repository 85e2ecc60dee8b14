import { once } from "node:events";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import {
  cron,
  listSchedules,
  type CronOptions,
  type CronTick,
} from "../../../clerk/recipes/index.js";
import { eventually } from "../../support/eventually.js";
import { ManualClock } from "../../support/manualClock.js";
import { collectErrors, connectFragile, fillStore, smallQuota, startCluster } from "./support.js";

const [minute, hour] = [60_000, 3_600_000];

/** Instances of one job, each with its own clock. */
async function setUp(expression: string, options: CronOptions = {}) {
  const cluster = await startCluster(smallQuota);
  const runs: string[] = [];
  const record = ({ scheduledAt }: CronTick): void =>
    void runs.push(scheduledAt.toISOString().slice(8, 16));
  const add = async (
    time: string,
    job: (tick: CronTick) => unknown = record,
    own: CronOptions & { expression?: string } = {},
  ) => {
    const clock = new ManualClock(time);
    const clerk = cluster.clerk({ clock });
    const { expression: ownExpression = expression, ...ownOptions } = own;
    const task = cron(clerk, "job", ownExpression, job, { ...options, ...ownOptions });
    const advance = async (ms: number): Promise<void> => {
      clock.advance(ms);
      await eventually("the wait for the next tick", async () => clock.timers.size > 0);
    };
    await advance(0);
    return { task, clerk, clock, advance };
  };
  const getLastRun = async () => (await listSchedules(cluster.clerk()))[0]!.lastRun;
  return { cluster, runs, record, add, getLastRun };
}

test("each tick runs once, whatever the clocks of the instances say", async () => {
  const { runs, add } = await setUp("0 * * * *");
  const instances = [];
  for (const time of ["01T00:30", "01T00:40", "01T03:30", "20T00:30"])
    instances.push(await add(`2030-01-${time}Z`));
  await instances.pop()!.task.stop();
  for (let count = 0; count < 4; count++)
    await Promise.all(instances.map((it) => it.advance(hour)));
  expect(runs.sort()).toEqual([...[1, 2, 3, 4, 5, 6, 7].map((it) => `01T0${it}:00`), "20T00:00"]);
});

test.each([
  [undefined, ["09T05:00"]],
  [10 * minute, []],
])("after downtime, maxDelayMs=%s runs %j", async (maxDelayMs, expected) => {
  const { runs, add } = await setUp("0 * * * *", { maxDelayMs });
  await (await add("2030-01-01T00:30Z")).task.stop();
  await add("2031-01-09T05:30Z");
  await add("2031-01-09T05:31Z");
  expect(runs).toEqual(expected);
});

test("runs don't overlap, and only the latest of the delayed ticks follows", async () => {
  const { cluster, runs, record, add, getLastRun } = await setUp("0 * * * *", { onError() {} });
  const slow = await add("2030-01-01T00:30Z", (tick) => (record(tick), once(tick.signal, "abort")));
  const other = await add("2030-01-01T00:30Z");
  slow.clock.advance(hour);
  await eventually("the run", async () => runs.length > 0);
  other.clock.advance(3 * hour);
  const candidates = cluster.clerk().reserved("elections/");
  await eventually("the other's wait", async () => (await candidates.count()) === 2);
  expect(await getLastRun()).toMatchObject({ status: "running" });
  expect(runs).toHaveLength(1);
  await slow.task.stop();
  await other.advance(0);
  expect(runs).toEqual(["01T01:00", "01T03:00"]);
});

test("a run that crashes is shown as interrupted, and is not repeated", async () => {
  const { cluster, runs, record, add, getLastRun } = await setUp("0 * * * *");
  const other = await add("2030-01-01T00:30Z");
  const { clerk, cut } = await connectFragile(cluster, {
    clock: new ManualClock("2030-01-01T01:00Z"),
  });
  cron(clerk, "job", "0 * * * *", (tick) => new Promise(() => record(tick)));
  await eventually("the run", async () => runs.length > 0);
  cut();
  await cluster.advanceTime(minute);
  await other.advance(hour);
  expect(await getLastRun()).toMatchObject({ status: "interrupted" });
  await other.advance(hour);
  expect(runs).toEqual(["01T01:00", "01T02:00"]);
  expect(await getLastRun()).toMatchObject({ status: "succeeded" });
});

test("a job that throws is reported and recorded, and runs again at the next tick", async () => {
  const { errors, onError } = collectErrors();
  const { add, getLastRun } = await setUp("0 * * * *", { onError });
  const instance = await add("2030-01-01T00:30Z", () => Promise.reject(new Error("no printer")));
  await instance.advance(hour);
  await instance.advance(hour);
  expect(errors).toEqual(Array(2).fill('cron job "job": no printer'));
  expect(await getLastRun()).toMatchObject({
    status: "failed",
    error: expect.stringMatching(/^Error: no printer\n.*cron.test.ts:\d+/),
  });
});

test.each([
  ["a skipped time runs at the change", "30 2 * * *", "2027-03-27", ["28T01:00"]],
  ["a repeated time runs once", "30 2 * * *", "2027-10-30", ["31T00:30"]],
  ["a skipped time in a list runs at the change", "30 2,14 * * *", "2027-03-27", ["28T01:00"]],
  ["a repeated time in a list runs once", "30 2,14 * * *", "2027-10-30", ["31T00:30"]],
  ["a range of hours repeats none", "0 0-23 * * *", "2027-10-30", ["31T00:00", "31T02:00"]],
  ["a step repeats its hour", "0 */2 * * *", "2027-10-30", ["31T00:00", "31T01:00"]],
  ["an hourly job keeps its rate", "0 * * * *", "2027-10-30", ["31T00:00", "31T01:00", "31T02:00"]],
])("daylight saving time: %s", async (_, expression, day, expected) => {
  const { runs, add } = await setUp(expression, { timeZone: "Europe/Berlin" });
  const instance = await add(`${day}T23:50Z`);
  for (let count = 0; count < 6; count++) await instance.advance(30 * minute);
  expect(runs).toEqual(expected);
});

describe("while two versions differ in their schedule", () => {
  const [hourly, yearly] = ["0 * * * *", "0 0 1 1 *"];

  /** Starts an hourly instance, and then one with another schedule. */
  async function deploy(schedule: CronOptions & { expression?: string }) {
    const { errors, onError } = collectErrors();
    const context = await setUp(hourly, { onError });
    const older = await context.add("2030-01-01T00:30Z");
    const newer = await context.add("2030-01-01T00:30Z", context.record, schedule);
    const records = context.cluster.clerk().reserved("cron/");
    const getSchedule = async () => (await listSchedules(context.cluster.clerk()))[0];
    return { ...context, errors, older, newer, records, getSchedule };
  }

  test.each([{ expression: yearly }, { timeZone: "Asia/Kolkata" }])(
    "a run replaces the withdrawn %j",
    async (schedule) => {
      const { older, newer, getSchedule } = await deploy(schedule);
      await newer.task.stop();
      expect(await getSchedule()).toMatchObject(schedule);
      await older.advance(30 * minute);
      expect(await getSchedule()).toMatchObject({
        expression: hourly,
        timeZone: "UTC",
        lastRun: { status: "succeeded" },
      });
    },
  );

  test("the one that remains is listed within a minute, long before its first tick", async () => {
    const { older, newer, records, getSchedule } = await deploy({ expression: yearly });
    await newer.advance(30 * minute);
    await older.advance(30 * minute);
    await older.task.stop();
    expect(await getSchedule()).toMatchObject({ expression: hourly });
    await newer.advance(minute);
    expect(await getSchedule()).toMatchObject({
      expression: yearly,
      lastRun: { status: "succeeded" },
    });
    // The admin UI shows the stored time.
    expect(JSON.parse((await records.get("job"))!).nextMs).toBe(Date.parse("2031-01-01T00:00Z"));
  });

  test("each tick of either runs once, and the writes end with the deployment", async () => {
    const { older, newer, records, runs, errors } = await deploy({ expression: "0,20 * * * *" });
    for (let count = 0; count < 10; count++)
      await Promise.all([older.advance(10 * minute), newer.advance(10 * minute)]);
    expect(runs).toEqual(["01T01:00", "01T01:20", "01T02:00"]);
    await older.task.stop();
    await newer.advance(minute);
    const settled = await records.getEntry("job");
    for (let count = 0; count < 3; count++) await newer.advance(minute);
    expect(await records.getEntry("job")).toEqual(settled);
    expect(errors).toEqual([]);
  });

  test("a restart after the schedule was stored again repeats no tick, and misses none", async () => {
    const { older, newer, add, runs } = await deploy({ expression: yearly });
    await older.advance(30 * minute);
    await newer.advance(31 * minute);
    await older.advance(minute);
    await Promise.all([older.task.stop(), newer.task.stop()]);
    await add("2030-01-01T01:30Z");
    expect(runs).toEqual(["01T01:00"]);
    await add("2030-01-01T02:30Z");
    expect(runs).toEqual(["01T01:00", "01T02:00"]);
  });

  const daily = { expression: "10 3 * * *" };

  test.each([
    ["check", minute, ["01T03:10"]],
    ["run", 30 * minute, ["01T01:00", "01T03:10"]],
  ])("the newer one makes up a tick after the older one's last %s", async (_, ms, expected) => {
    const { older, newer, add, record, runs } = await deploy(daily);
    await older.advance(ms);
    await Promise.all([older.task.stop(), newer.task.stop()]);
    await add("2030-01-01T04:00Z", record, daily);
    expect(runs).toEqual(expected);
  });

  test("one that was rolled back makes up no tick when it is deployed again", async () => {
    const { older, newer, add, record, runs } = await deploy(daily);
    await older.advance(minute);
    await Promise.all([older.task.stop(), newer.task.stop()]);
    await (await add("2030-01-01T00:40Z")).task.stop();
    await add("2030-01-01T04:00Z", record, daily);
    expect(runs).toEqual([]);
  });

  test("a full store accepts both, beside an error and many gaps between runs", async () => {
    const { errors, onError } = collectErrors();
    const { cluster, add, record } = await setUp(hourly, { onError, timeZone: "Europe/Berlin" });
    const message = "x".repeat(1_000);
    const older = await add("2030-01-01T00:30Z", () => Promise.reject(new Error(message)));
    await add("2030-01-01T00:30Z", record, {
      ...daily,
      timeZone: "America/Argentina/Buenos_Aires",
    });
    await fillStore(cluster.clerk());
    for (let count = 0; count < 20; count++) await older.advance(2 * hour);
    expect(errors).toEqual(Array(20).fill(`cron job "job": ${message}`));
  });

  test("a deleted record is not restored without its claims", async () => {
    const { older, add, records, runs } = await deploy({ expression: yearly });
    await older.advance(30 * minute);
    await records.delete("job");
    await older.advance(minute);
    await add("2030-01-01T01:30Z");
    expect(runs).toEqual(["01T01:00"]);
  });

  test("a check of the record in an outage holds up neither a stop nor the next tick", async () => {
    const { cluster, older, newer, runs, errors } = await deploy({ expression: yearly });
    await cluster.stop(0);
    for (const { clock } of [older, newer]) clock.advance(minute);
    await new Promise(setImmediate);
    await newer.task.stop();
    older.clock.advance(hour);
    await cluster.start(0);
    await eventually("the run", async () => runs.length > 0);
    expect([runs, errors]).toEqual([["01T01:00"], []]);
  });
});

test("a job resumes after a clock that was ahead has been corrected", async () => {
  const { runs, add } = await setUp("0 * * * *");
  const instance = await add("2030-01-01T00:30Z");
  for (const hours of [24, -24, 1]) await instance.advance(hours * hour);
  expect(runs).toEqual(["02T00:00", "01T01:00"]);
});

test("advanceTime makes a job due, also if it was declared during an outage", async () => {
  const cluster = await startCluster();
  const clerk = cluster.clerk();
  await cluster.stop(0);
  const ran = new Promise<CronTick>((resolve) => void cron(clerk, "report", "0 3 * * *", resolve));
  await cluster.start(0);
  await cluster.advanceTime(24 * hour);
  expect((await ran).scheduledAt.getUTCHours()).toBe(3);
  expect(await clerk.count()).toBe(0);
});

/** Starts the 1:00 run of an hourly job. Its runs ignore their signals, and the first ends at `finish`. */
async function startHungRun(options: CronOptions = {}) {
  const { errors, onError } = collectErrors();
  const context = await setUp("0 * * * *", { onError, ...options });
  const ticks: CronTick[] = [];
  let finish!: (result?: unknown) => void;
  const instance = await context.add("2030-01-01T00:30Z", (tick) => {
    ticks.push(tick);
    return new Promise((resolve) => (finish ??= resolve));
  });
  const waitForRuns = (count: number) => eventually("the run", async () => ticks.length === count);
  instance.clock.advance(hour);
  await waitForRuns(1);
  return { ...context, ...instance, errors, ticks, tick: ticks[0]!, finish, waitForRuns };
}

test("a run that times out is aborted, fenced, reported and recorded, and the next tick runs", async () => {
  const { clerk, tick, ...job } = await startHungRun({ timeoutMs: 5 * minute });
  let write: Promise<unknown> | undefined;
  tick.signal.addEventListener("abort", () => {
    write = clerk.transaction().holding(tick).put("late", "").commit();
  });
  await job.advance(5 * minute);
  expect(await write).toMatchObject({ ok: false });
  expect(tick.signal.reason).toMatchObject({ code: "TIMEOUT" });
  const error = expect.stringContaining("timeoutMs of 300000");
  expect(job.errors).toEqual([error]);
  expect(await job.getLastRun()).toMatchObject({ status: "failed", error });
  job.clock.advance(hour);
  await job.waitForRuns(2);
  expect(job.ticks[1]!.signal.aborted).toBe(false);
});

test("a run that a stop has abandoned is fenced, even before the resignation", async () => {
  let tick: CronTick | undefined;
  let writes: Promise<unknown> | undefined;
  const buildWrite = () =>
    clerk
      .transaction()
      .holding({ ...tick! })
      .put("late", "");
  // The abandoned run is reported while this process is still the leader.
  const onError = (): void => {
    writes = Promise.all([builtBeforeStop.commit(), buildWrite().commit()]);
  };
  const { add } = await setUp("0 * * * *", { stopTimeoutMs: minute, onError });
  const hang = (current: CronTick) => new Promise(() => (tick = current));
  const { task, clerk, clock } = await add("2030-01-01T00:30Z", hang);
  clock.advance(hour);
  await eventually("the run", async () => tick);
  const builtBeforeStop = buildWrite();
  const stopped = task.stop();
  clock.advance(minute);
  await stopped;
  expect(await writes).toMatchObject([{ ok: false }, { ok: false }]);
});

test("stopping waits for the cleanup of a run that has timed out", async () => {
  const { add } = await setUp("0 * * * *", { timeoutMs: 5 * minute, onError() {} });
  let finish: (() => void) | undefined;
  const job = await add("2030-01-01T00:30Z", () => new Promise<void>((it) => (finish = it)));
  job.clock.advance(hour / 2);
  await eventually("the run", async () => finish !== undefined);
  await job.advance(5 * minute);
  const onStopped = vi.fn<() => void>();
  const stopped = job.task.stop().then(onStopped);
  await new Promise(setImmediate);
  expect(onStopped).not.toHaveBeenCalled();
  finish!();
  await stopped;
});

test("a process with ten hung runs skips ticks until one of them ends", async () => {
  const job = await startHungRun();
  for (let count = 2; count <= 10; count++) {
    job.clock.advance(hour);
    await job.waitForRuns(count);
  }
  await job.advance(hour);
  expect(job.errors.at(-1)).toContain("skipped a tick");
  job.finish();
  await job.advance(0);
  job.clock.advance(hour);
  await job.waitForRuns(11);
});

test.each(["obeys", "ignores"])(
  "a stop is no failure of a run that %s its signal",
  async (kind) => {
    const job = await startHungRun();
    const stopped = job.task.stop();
    if (kind === "obeys") job.finish(Promise.reject(job.tick.signal.reason));
    else job.clock.advance(minute);
    await stopped;
    expect(await job.getLastRun()).toMatchObject({ status: "stopped" });
    expect(job.errors).toHaveLength(kind === "obeys" ? 0 : 1);
    expect(job.clock.timers.size + job.clock.timeouts.size).toBe(0);
  },
);

test.each([
  ["has used its signal", "interrupted", [expect.stringContaining("returned after its signal")]],
  ["has not used its signal", "succeeded", []],
])("a run that %s and returns after a stop is recorded as %s", async (kind, status, errors) => {
  const job = await startHungRun();
  const stopped = job.task.stop();
  if (kind === "has used its signal") job.tick.signal.addEventListener("abort", () => {});
  job.finish();
  await stopped;
  expect(await job.getLastRun()).toMatchObject({ status });
  expect(job.errors).toEqual(errors);
});

test("a run that returns because its lease is lost is recorded as interrupted", async () => {
  const { cluster, add, getLastRun } = await setUp("0 * * * *");
  await add("2030-01-01T00:30Z");
  const { clerk } = await connectFragile(cluster, { clock: new ManualClock("2030-01-01T01:00Z") });
  const { errors, onError } = collectErrors();
  const job = ({ signal }: CronTick) =>
    Promise.all([once(signal, "abort"), cluster.advanceTime(minute)]);
  cron(clerk, "job", "0 * * * *", job, { ttlMs: 2_000, onError });
  await eventually("the record", async () => (await getLastRun())?.finishedMs);
  expect(await getLastRun()).toMatchObject({ status: "interrupted" });
  expect(errors).toEqual([expect.stringContaining("ttlMs")]);
});

test("setting the clock during a run neither aborts it nor stops the schedule", async () => {
  const job = await startHungRun();
  for (const hours of [24, -48]) job.clock.jump(hours * hour);
  expect(job.tick.signal.aborted).toBe(false);
  job.finish();
  await job.advance(0);
  job.clock.advance(hour);
  await job.waitForRuns(2);
});

test("a clock that is slightly behind does not start a missed tick after a newer one", async () => {
  const { runs, add } = await setUp("0 * * * *");
  for (const time of ["00:30:00", "05:00:01", "04:59:59"]) await add(`2030-01-01T${time}Z`);
  expect(runs).toEqual(["01T05:00"]);
});

test("a run that ends in an outage longer than the Clerk's timeout is recorded", async () => {
  const { cluster, add, getLastRun } = await setUp("0 * * * *");
  await add("2030-01-01T00:30Z");
  const clock = new ManualClock("2030-01-01T01:00Z");
  const { clerk, cut, heal } = await connectFragile(cluster, { clock, timeoutMs: 700 });
  await new Promise((resolve) => void cron(clerk, "job", "0 * * * *", () => resolve(cut())));
  await expect(clerk.get("x", { timeoutMs: 800 })).rejects.toHaveProperty("code");
  heal();
  await eventually("the record", async () => (await getLastRun())?.status === "succeeded");
});

test("a declared job restarts, runs and is recorded in a full store", async () => {
  const { cluster, add, getLastRun } = await setUp("0 * * * *", { onError() {} });
  await (await add("2030-01-01T00:30Z")).task.stop();
  await fillStore(cluster.clerk());
  await add("2030-01-01T01:30Z");
  expect(await getLastRun()).toMatchObject({ status: "succeeded" });
  const cause = new Error("x".repeat(1_000));
  await add("2030-01-01T02:30Z", () => Promise.reject(new Error("no printer", { cause })));
  expect((await getLastRun())!.error).toContain("no printer");
});

const circular = new Error("x".repeat(100_000));
circular.cause = circular;

test.each([
  [
    "a cause",
    new Error("a", { cause: new TypeError("b") }),
    /Caused by: TypeError: b\n.*cron.test/,
  ],
  ["an aggregate", new AggregateError([new Error("no route")]), /Caused by: Error: no route/],
  ["a long, circular error", circular, /^Error: x{1,500}…\n.*cron.test/],
  ["a bare object", Object.assign(Object.create(null), { status: 503 }), /status: 503/],
  ["undefined", undefined, /^undefined$/],
])("the warning and the record show %s", async (_, thrown, expected) => {
  const warn = vi.spyOn(process, "emitWarning").mockImplementation(() => {});
  onTestFinished(() => warn.mockRestore());
  const { add, getLastRun } = await setUp("0 * * * *");
  await (await add("2030-01-01T00:30Z", () => Promise.reject(thrown))).advance(hour);
  const { error } = (await getLastRun())!;
  expect(error).toMatch(expected);
  expect(warn.mock.lastCall![0]).toHaveProperty("detail", error);
});

test("mistakes are rejected at once", async () => {
  const clerk = (await startCluster()).clerk();
  expect(() => cron(clerk, "a", "61 * * * *", () => {})).toThrow("61");
  expect(() => cron(clerk, "a", "0 0 30 2 *", () => {})).toThrow("0 0 30 2 *");
  expect(() => cron(clerk, "a", "* * * * *", () => {}, { timeZone: "Mars" })).toThrow("Mars");
  expect(() => cron(clerk, "a", "* * * * *", () => {}, { timezone: "UTC" } as never)).toThrow(
    "timeZone",
  );
  for (const timeZone of ["", null, false] as never[])
    expect(() => cron(clerk, "a", "* * * * *", () => {}, { timeZone })).toThrow("timeZone must be");
  expect(() => cron("a" as never, "a", "* * * * *", () => {})).toThrow("must be a Clerk");
});

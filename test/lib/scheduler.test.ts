import { expect, test } from "vitest";
import { runToEnd, Scheduler, sortInSteps, urgent, type Job } from "../../lib/scheduler.js";

/** A scheduler whose clock advances only by `work`, and whose ticks the test runs. */
function setUp() {
  const clock = { ms: 0, reads: 0 };
  const timers: (() => void)[] = [];
  const log: string[] = [];
  const scheduler = new Scheduler({
    now: () => (clock.reads++, clock.ms),
    setTimer: (_ms, task) => (timers.push(task), () => {}),
  });
  const work = (name: string, ms: number): void => {
    log.push(name);
    clock.ms += ms;
  };
  function* job(name: string, steps: number, stepMs: number): Job {
    for (let step = 1; step <= steps; step++) {
      work(name, stepMs);
      if (step < steps) yield;
    }
  }
  return {
    scheduler,
    clock,
    log,
    work,
    start: (name: string, owner: unknown, steps: number, stepMs = 0): void =>
      scheduler.run(job(name, steps, stepMs), owner, () => {}, fail),
    /** Runs one tick, and returns the work that was done in it. */
    tick(): string {
      log.length = 0;
      for (const timer of timers.splice(0)) timer();
      return log.join("");
    },
    isIdle: () => timers.length === 0,
  };
}

function fail(error: unknown): never {
  throw error;
}

function* failLater(): Job {
  yield;
  throw new Error("failed");
}

test("a job's first step runs synchronously, and the scheduler becomes idle after its last", () => {
  const { start, log, tick, isIdle } = setUp();
  start("a", 1, 3);
  expect(log).toEqual(["a"]);
  expect([tick(), tick()]).toEqual(["aa", ""]);
  expect(isIdle()).toBe(true);
});

test("owners are served round-robin, and each owner's jobs run in order", () => {
  const { start, tick } = setUp();
  start("a", 1, 3);
  start("b", 1, 3);
  start("x", 2, 4);
  expect(tick()).toBe("axaxbxb");
});

test("urgent jobs get at least half of the steps, but do not starve others", () => {
  const { start, tick } = setUp();
  for (const name of "abc") start(name, name, 2);
  start("U", urgent, 7);
  expect(tick()).toBe("UaUbUcUUU");
});

test("jobs get short slices on an idle thread, and longer ones on a busy thread", () => {
  const { start, tick, clock } = setUp();
  start("a", 1, 1000, 0.125);
  expect(tick()).toHaveLength(2);
  clock.ms += 1;
  expect(tick()).toHaveLength(8);
  clock.ms += 100;
  expect(tick()).toHaveLength(32);
});

test("a slice ends even if the clock does not advance", () => {
  const { start, tick } = setUp();
  start("a", 1, 10_000);
  expect(tick()).toHaveLength(256);
});

test("requests and jobs share one budget", () => {
  const { scheduler, start, work, tick, log, clock } = setUp();
  const serve = (): void => {
    do work("r", 1);
    while (scheduler.spend(64));
    scheduler.wait(serve);
  };
  serve();
  start("a", 1, 100, 1);
  expect(log).not.toContain("a");
  expect([tick(), tick()]).toEqual(["aaaarrrrrr", "aaaarrrrrr"]);
  expect(clock.ms).toBe(31);
});

test("a waiting connection resumes even if one step spends the whole budget", () => {
  const { scheduler, start, work, tick } = setUp();
  start("a", 1, 3, 50);
  for (const name of "xy") scheduler.wait(() => work(name, 0));
  expect([tick(), tick()]).toEqual(["ax", "ay"]);
});

test("the clock is not read for each request", () => {
  const { scheduler, clock } = setUp();
  for (let i = 0; i < 1000; i++) scheduler.spend(1);
  expect(clock.reads).toBeLessThan(20);
});

test("deferred tasks are paced by their estimated cost", () => {
  const { scheduler, work, tick, log, clock } = setUp();
  for (let i = 0; i < 10; i++) scheduler.defer(() => work("t", 0), 1, 1);
  expect(log).toEqual([]);
  clock.ms += 100;
  expect([tick(), tick()]).toEqual(["tttt", "t"]);
});

test("a job's exception goes to `fail`, and a callback that throws is not called again", () => {
  const { scheduler, start, tick } = setUp();
  const outcomes: unknown[] = [];
  const rethrow = (error: unknown): never => {
    outcomes.push(error);
    throw error;
  };
  scheduler.run(failLater(), 1, () => outcomes.push("done"), rethrow);
  start("a", 1, 2);
  expect(tick).toThrow("failed");
  expect(tick()).toBe("a");
  expect(outcomes).toEqual([new Error("failed")]);
});

test("sortInSteps is stable", () => {
  const items = Array.from({ length: 5000 }, (_, id) => ({ id, key: (id * 7919) % 101 }));
  const sorted = runToEnd(sortInSteps([...items], (a, b) => a.key - b.key));
  expect(sorted).toEqual(items.toSorted((a, b) => a.key - b.key));
});

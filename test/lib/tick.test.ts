import { afterEach, describe, expect, test } from "vitest";
import { Tick, maxTasksPerTick } from "../../lib/tick.js";
import { replaceTimers } from "../../lib/timers.js";

afterEach(() => {
  replaceTimers({});
});

const nextTick = () => new Promise((resolve) => setImmediate(resolve));

describe("Tick", () => {
  test("runs tasks before flushes, including tasks scheduled during the same tick", async () => {
    const tick = new Tick();
    const ran: string[] = [];
    tick.flush(() => ran.push("flush 1"));
    tick.work(() => {
      ran.push("work 1");
      tick.work(() => {
        ran.push("work of work");
        tick.flush(() => ran.push("flush 2"));
      });
    });
    tick.work(() => ran.push("work 2"));
    expect(ran).toEqual([]);
    await nextTick();
    expect(ran).toEqual(["work 1", "work 2", "work of work", "flush 1", "flush 2"]);
  });

  test("a task scheduled by a flush runs in the next tick", async () => {
    const tick = new Tick();
    const ran: string[] = [];
    tick.flush(() => {
      tick.work(() => ran.push("work"));
      ran.push("flush");
    });
    await nextTick();
    expect(ran).toEqual(["flush"]);
    await nextTick();
    expect(ran).toEqual(["flush", "work"]);
  });

  test("late tasks run after the flushes, and tasks they schedule run in the same tick", async () => {
    const tick = new Tick();
    const ran: string[] = [];
    tick.late(() => {
      ran.push("late");
      tick.work(() => {
        ran.push("work 2");
        tick.flush(() => ran.push("flush 2"));
        tick.late(() => ran.push("late 2"));
      });
    });
    tick.work(() => ran.push("work 1"));
    tick.flush(() => ran.push("flush 1"));
    await nextTick();
    expect(ran).toEqual(["work 1", "flush 1", "late", "work 2", "flush 2"]);
    await nextTick();
    expect(ran.at(-1)).toBe("late 2");
  });

  test("a throwing task does not stop the others, and its error is rethrown later", async () => {
    const later: (() => void)[] = [];
    replaceTimers({ queueMicrotask: (task) => void later.push(task) });
    const tick = new Tick();
    const ran: string[] = [];
    tick.work(() => {
      throw new Error("broken");
    });
    tick.work(() => ran.push("work"));
    tick.flush(() => ran.push("flush"));
    await nextTick();
    expect(ran).toEqual(["work", "flush"]);
    expect(later).toHaveLength(1);
    expect(later[0]).toThrow("broken");
  });

  test("endlessly rescheduled tasks do not starve flushes or sockets", async () => {
    const tick = new Tick();
    let ran = 0;
    let stop = false;
    const forever = (): void => {
      ran++;
      if (!stop) tick.work(forever);
    };
    tick.work(forever);
    let flushed = false;
    tick.flush(() => {
      flushed = true;
    });
    await nextTick();
    expect(ran).toBe(maxTasksPerTick);
    expect(flushed).toBe(true);
    stop = true;
    await nextTick();
    expect(ran).toBe(maxTasksPerTick + 1);
  });
});

test("flushSoon runs a task before the end of the tick", async () => {
  const tick = new Tick();
  const order: string[] = [];
  tick.flush(() => order.push("end of turn"));
  tick.flushSoon(() => order.push("soon"));
  await Promise.resolve().then(() => order.push("promise"));
  await new Promise((resolve) => setImmediate(resolve));
  expect(order.indexOf("soon")).toBeLessThan(order.indexOf("end of turn"));
});

test("flushSoon during the end-of-tick phase runs its task with the flushes, before late tasks", async () => {
  const tick = new Tick();
  const order: string[] = [];
  tick.late(() => order.push("late"));
  tick.work(() => tick.flushSoon(() => order.push("flush")));
  await new Promise((resolve) => setImmediate(resolve));
  expect(order).toEqual(["flush", "late"]);
});

import * as fc from "fast-check";
import { describe, expect, it } from "vitest";
import type { Call } from "../../../clerk/calls/call.js";
import { ReadCall } from "../../../clerk/calls/callKinds.js";
import { Schedule } from "../../../clerk/calls/schedule.js";
import { VirtualEnvironment } from "../../support/virtualClock.js";

function callUntil(deadline: number): Call {
  const call = new ReadCall("get", {}, () => {}, undefined);
  call.deadline = deadline;
  return call;
}

const planArbitrary = fc.record({
  deadline: fc.nat(1_000),
  wakeAt: fc.option(fc.nat(1_500)),
  awake: fc.boolean(),
  leaves: fc.boolean(),
  /** Determines the order in which the plans are executed. */
  tick: fc.nat(),
});

describe("Schedule", () => {
  it("fires each call in order when it is due, unless it was removed", async () => {
    await fc.assert(
      fc.asyncProperty(fc.array(planArbitrary, { maxLength: 80, size: "max" }), async (plans) => {
        const clock = new VirtualEnvironment();
        const reported: { due: number; at: number }[] = [];
        const schedule: Schedule = new Schedule(clock, (call, now) => {
          reported.push({ due: call.dueAt, at: now });
          schedule.remove(call);
        });
        const calls = plans.map((plan) => ({ plan, call: callUntil(plan.deadline) }));
        for (const { call } of calls) schedule.add(call);
        const expected: number[] = [];
        calls.sort((a, b) => a.plan.tick - b.plan.tick);
        for (const { plan, call } of calls) {
          if (plan.wakeAt !== null) schedule.wakeAt(call, plan.wakeAt);
          if (plan.awake) schedule.cancelWake(call);
          if (plan.leaves) schedule.remove(call);
          const wake = plan.awake ? Infinity : (plan.wakeAt ?? Infinity);
          if (!plan.leaves) expected.push(Math.min(plan.deadline, wake));
        }
        await clock.advance(2_000);
        expect(reported.map(({ due }) => due)).toEqual(expected.sort((a, b) => a - b));
        // Timers have a resolution and a minimum delay of 1 ms.
        expect(reported.filter(({ due, at }) => at < due || at > Math.max(due, 1))).toEqual([]);
        expect(schedule.first).toBeUndefined();
      }),
      { numRuns: 100 },
    );
  });

  it("spreads many simultaneously due calls over several event-loop iterations", async () => {
    const clock = new VirtualEnvironment();
    const perTick = new Map<number, number>();
    const schedule: Schedule = new Schedule(clock, (call, now) => {
      perTick.set(now, (perTick.get(now) ?? 0) + 1);
      schedule.remove(call);
    });
    for (let call = 0; call < 10_000; call++) schedule.add(callUntil(5));
    await clock.advance(100);
    const counts = [...perTick.values()];
    expect(counts.reduce((sum, count) => sum + count, 0)).toBe(10_000);
    expect(Math.max(...counts)).toBeLessThanOrEqual(1_000);
  });

  it("sets no timer for a call without a deadline, or after it is stopped", () => {
    const clock = new VirtualEnvironment();
    const schedule = new Schedule(clock, () => {});
    schedule.add(callUntil(Infinity));
    expect(clock.timerCount).toBe(0);
    schedule.add(callUntil(10));
    schedule.add(callUntil(5));
    expect(clock.timerCount).toBe(1);
    schedule.stop();
    expect(clock.timerCount).toBe(0);
  });

  it("supports delays beyond the maximum of setTimeout", async () => {
    const clock = new VirtualEnvironment();
    const reported: number[] = [];
    const schedule: Schedule = new Schedule(clock, (call, now) => {
      reported.push(now);
      schedule.remove(call);
    });
    schedule.add(callUntil(2 ** 32));
    await clock.advance(2 ** 33);
    expect(reported).toEqual([2 ** 32]);
  });
});

/** The limits on the cost of finding stray reads. `../strayReads.test.ts` tests what is found. */

import { setImmediate as yieldToEventLoop } from "node:timers/promises";
import { expect, test } from "vitest";
import { Callers, createCallerName } from "../../../clerk/calls/callers.js";

const read = { key: Buffer.from("k") };

function createCaller() {
  return { name: createCallerName(), strayReads: [], pending: new Set<unknown>() };
}

test("takes no trace while the function waits for a read through tx", async () => {
  const [callers, caller] = [new Callers(), createCaller()];
  await callers.run(caller, async () => {
    caller.pending.add("a read through tx");
    callers.wake(caller);
    await yieldToEventLoop();
    callers.note([read]);
    expect(caller.strayReads).toEqual([]);

    caller.pending.clear();
    callers.wake(caller);
    await yieldToEventLoop();
    callers.note([read]);
    expect(caller.strayReads).toEqual([read]);
  });
});

test("keeps a bounded number of a function's reads", async () => {
  const [callers, caller] = [new Callers(), createCaller()];
  await callers.run(caller, () => {
    for (let count = 0; count < 200_000; count++) callers.note([read]);
  });
  expect(caller.strayReads.length).toBe(100_000);
});

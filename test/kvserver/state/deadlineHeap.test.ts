import * as fc from "fast-check";
import { expect, test } from "vitest";
import { DeadlineHeap } from "../../../kvserver/state/deadlineHeap.js";

const anyItem = fc.integer({ min: 1, max: 40 });
const step = fc.record({
  item: anyItem,
  /** Null removes the item. */
  deadlineMs: fc.option(fc.integer({ min: 1, max: 30 })),
  order: fc.nat(3),
});

test("the first item has the earliest deadline, with ties broken by order", () => {
  fc.assert(
    fc.property(fc.array(step, { maxLength: 300 }), (steps) => {
      const heap = new DeadlineHeap();
      const expected = new Map<number, number>();
      const orders = new Map<number, number>();
      for (const { item, deadlineMs, order } of steps) {
        if (deadlineMs === null) {
          heap.remove(item);
          expected.delete(item);
        } else {
          heap.set(item, deadlineMs, order);
          expected.set(item, deadlineMs);
          orders.set(item, order);
        }
        expect(heap.size).toBe(expected.size);
        expect(heap.firstMs).toBe(Math.min(...expected.values()));
        expect(expected.get(heap.first)).toBe(heap.size === 0 ? undefined : heap.firstMs);
        for (const [one, at] of expected) expect(heap.deadlineMs(one)).toBe(at);
        const first = [...expected.keys()].filter((one) => expected.get(one) === heap.firstMs);
        expect(heap.firstOrder).toBe(Math.min(...first.map((one) => orders.get(one)!)));
      }
    }),
  );
});

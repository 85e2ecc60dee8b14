import * as fc from "fast-check";
import { expect, test } from "vitest";
import { Heap } from "../../lib/heap.js";

test("a heap returns the smallest item first", () => {
  const step = fc.oneof(fc.nat(20), fc.constant(null));
  fc.assert(
    fc.property(fc.array(step), (steps) => {
      const heap = new Heap<number>((a, b) => a < b);
      const model: number[] = [];
      for (const item of steps) {
        if (item !== null) heap.push(item);
        if (item !== null) model.push(item);
        model.sort((a, b) => a - b);
        expect(item === null && heap.shift()).toBe(item === null && model.shift());
        expect(heap.first()).toBe(model[0]);
      }
    }),
  );
});

import fc from "fast-check";
import { expect, test } from "vitest";
import { WaitApplyCh } from "../../../cluster/replica/waitApplyCh.js";

test("behaves like a Map, whatever the order in which waiters leave", () => {
  const steps = fc.array(
    fc.oneof(fc.constantFrom(1, 1024, 32_768), fc.integer({ min: -9, max: 0 })),
  );
  fc.assert(
    fc.property(fc.constantFrom(0, 2 ** 32 - 5), steps, (first, changes) => {
      const [waiting, model] = [new WaitApplyCh<{ id: number }>(), [] as { id: number }[]];
      let id = first;
      for (const change of changes) {
        if (change > 0) waiting.add(model[model.push({ id: (id += change) }) - 1]!);
        else for (const waiter of model.splice(-change, 1)) waiting.delete(waiter);
        expect(model.map((waiter) => waiting.get(waiter.id))).toEqual(model);
        expect([waiting.size, waiting.get(id + 1024)]).toEqual([model.length, undefined]);
      }
      expect(waiting.values()).toEqual(model);
    }),
    { numRuns: 30 },
  );
});

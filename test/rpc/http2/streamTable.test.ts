import fc from "fast-check";
import { expect, test } from "vitest";
import { StreamTable } from "../../../rpc/http2/streamTable.js";

interface Stream {
  readonly id: number;
}

const step = fc.oneof(
  // A client may skip IDs, including in a way that makes its streams collide in one slot.
  fc.record({ skips: fc.constantFrom(0, 0, 0, 1, 7, 1023), opens: fc.constantFrom(1, 3, 600) }),
  fc.record({ closesEach: fc.integer({ min: 1, max: 5 }) }),
);

test("the table behaves like a Map for any sequence of opened and closed streams", () => {
  fc.assert(
    fc.property(fc.array(step, { maxLength: 12 }), (steps) => {
      const table = new StreamTable<Stream>();
      const open = new Map<number, Stream>();
      const ever: Stream[] = [];
      for (const next of steps) {
        if ("opens" in next)
          for (let left = next.opens; left > 0; left--) {
            const stream = { id: (ever.at(-1)?.id ?? -1) + 2 + 2 * next.skips };
            ever.push(stream);
            open.set(stream.id, stream);
            table.add(stream);
          }
        else
          for (const stream of ever.filter((_, at) => at % next.closesEach === 0)) {
            open.delete(stream.id);
            table.delete(stream);
          }
        expect(table.size).toBe(open.size);
      }
      expect(ever.filter(({ id }) => table.get(id) !== open.get(id))).toEqual([]);
      expect(ever.filter(({ id }) => table.get(id - 1) !== undefined)).toEqual([]);
      expect(table.all().sort((a, b) => a.id - b.id)).toEqual([...open.values()]);
    }),
    { numRuns: 50 },
  );
});

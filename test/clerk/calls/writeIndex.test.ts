import * as fc from "fast-check";
import { expect, test } from "vitest";
import { KeySet, PendingWrite, WriteIndex } from "../../../clerk/calls/writeIndex.js";
import type { Link } from "../../../lib/linkedList.js";

const toRange = ([from, length]: readonly [number, number]) => ({
  key: Uint8Array.of(from),
  end: length === 1 ? new Uint8Array() : Uint8Array.of(from + length),
});

test("the index finds the same write as a scan", () => {
  const range = fc.tuple(fc.integer({ min: 1, max: 40 }), fc.constantFrom(0, 1, 1, 1, 2, 7));
  const step = fc.record({
    action: fc.constantFrom("write", "write", "settle", "read"),
    ranges: fc.array(range, { maxLength: 3 }),
    pick: fc.nat(),
  });
  const property = fc.property(fc.array(step, { minLength: 30, maxLength: 150 }), (steps) => {
    const index = new WriteIndex();
    const pending: { link: Link<PendingWrite>; keys: number[] }[] = [];
    for (const [at, { action, ranges, pick }] of steps.entries()) {
      const keys = ranges.flatMap(([from, length]) => Array.from({ length }, (_, n) => from + n));
      if (action === "write")
        pending.push({
          link: index.add(new PendingWrite(ranges.map(toRange), at + 1, false)),
          keys,
        });
      else if (action === "settle")
        for (const { link } of pending.splice(pick % pending.length, 1)) index.remove(link);
      if (action !== "read") continue;
      const time = at + 0.5 - (pick % 10);
      const last = pending.findLast(
        (it) => it.link.item.time < time && it.keys.some((key) => keys.includes(key)),
      );
      expect(index.findLast(new KeySet(ranges.map(toRange)), time)).toBe(last?.link.item);
    }
  });
  fc.assert(property);
});

/** Returns how often the index compares the range of a read. */
function countComparisons(count: number): number {
  const index = new WriteIndex();
  let comparisons = 0;
  for (let n = 1; n <= count; n++) {
    const key = `${(n * 7_919) % count}`;
    index.add(new PendingWrite([{ key: Buffer.from(`${key}/a`) }], n, false));
    const [from, to] = [`${key}/b`, `${key}/c`];
    const span = {
      get from() {
        comparisons++;
        return from;
      },
      to,
    };
    expect(
      index.findLast({ names: [], spans: [], toSpans: () => [span] }, n + 0.5),
    ).toBeUndefined();
  }
  return comparisons;
}

test("ten times as many writes and unrelated reads take far less than a hundred times the work", () => {
  expect(countComparisons(3_000) / countComparisons(300)).toBeLessThan(20);
});

test("one read during a large backlog costs about as much as a scan", () => {
  const index = new WriteIndex();
  let accesses = 0;
  for (let n = 1; n <= 4_000; n++) {
    const write = new PendingWrite([], n, false);
    const from = `${(n * 7_919) % 4_000}/a`;
    const span = {
      get from() {
        accesses++;
        return from;
      },
      to: `${from}\0`,
    };
    write.toSpans = () => [span];
    index.add(write);
  }
  expect(index.findLast(new KeySet([{ key: Buffer.from("other") }]), 5_000)).toBeUndefined();
  expect(accesses).toBeLessThan(5 * 4_000);
});

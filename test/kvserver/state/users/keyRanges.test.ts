import * as fc from "fast-check";
import { expect, test } from "vitest";
import { KeyRanges } from "../../../../kvserver/state/users/keyRanges.js";
import { endOfKeys, isBeforeEnd, type Range } from "../../../../proto/keyValue.js";
import { getSampleSize } from "../../../support/thorough.js";

/** Returns all keys of up to two bytes over the given alphabet. */
function keysOf(...bytes: number[]): Uint8Array[] {
  const longer = bytes.flatMap((first) => [[first], ...bytes.map((second) => [first, second])]);
  return [[], ...longer].map((key) => Uint8Array.from(key));
}

const anyKey = fc.constantFrom(...keysOf(0, 1, 255));
const anyRange = fc.oneof(
  anyKey.map((key): Range => ({ key, end: new Uint8Array(0) })),
  anyKey.map((key): Range => ({ key, end: endOfKeys })),
  fc
    .tuple(anyKey, anyKey)
    .filter(([key, end]) => end.length > 0 && Buffer.compare(key, end) < 0)
    .map(([key, end]): Range => ({ key, end })),
);

/** All possible range bounds. The exclusive end of a single key is that key plus a zero byte. */
const borders = keysOf(0, 1, 255).flatMap((key) => [key, Uint8Array.of(...key, 0)]);
const isIn = (key: Uint8Array, range: Range): boolean =>
  Buffer.compare(key, range.key) >= 0 && isBeforeEnd(key, range);

/** The empty key cannot be granted by itself, and an end before the start yields an empty range. */
const anyGranted = fc.oneof(
  anyRange.filter(({ key, end }) => key.length > 0 || end.length > 0),
  fc.constant<Range>({ key: Uint8Array.of(1), end: Uint8Array.of(0, 1) }),
);

test("a range is included if and only if all its keys are in one of the granted ranges", () => {
  fc.assert(
    fc.property(fc.array(anyGranted, { maxLength: 5 }), anyRange, (granted, range) => {
      const isAllowed = borders
        .filter((key) => isIn(key, range))
        .every((key) => granted.some((each) => isIn(key, each)));
      expect(new KeyRanges(granted).includes(range)).toBe(isAllowed);
    }),
    { numRuns: getSampleSize(5_000) },
  );
});

test("a permission for the empty key does not cover all keys", () => {
  const ranges = new KeyRanges([{ key: new Uint8Array(0), end: new Uint8Array(0) }]);
  expect(ranges.isEmpty).toBe(true);
});

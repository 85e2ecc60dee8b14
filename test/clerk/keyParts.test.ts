import fc from "fast-check";
import { expect, test } from "vitest";
import { fromKey, toKey } from "../../clerk/index.js";
import { getSampleSize } from "../support/thorough.js";

const escape = (char: string) => `%${Buffer.from(char).toString("hex")}`;
const encode = (part: string | number) => {
  if (typeof part === "string") return part.replace(/[\0-%]/g, escape);
  if (Number.isSafeInteger(part) && part >= 0) return `${part}`.padStart(16, "0");
  throw new RangeError(`expected a string or a non-negative integer, not ${part}`);
};

/** The functions that applications have copied from the guide, and stored keys with. Never change them. */
const guide = {
  toKey(...parts: (string | number)[]): string {
    return parts.map((part) => `${encode(part)}#`).join("");
  },
  fromKey: (key: string) => key.split("#").slice(0, -1).map(decodeURIComponent),
};

const options = { seed: 1, numRuns: getSampleSize(1_000) };
const ascii = fc.integer({ min: 0, max: 127 }).map((code) => String.fromCharCode(code));
const unit = fc.oneof(ascii, fc.constantFrom("#", "%", "%23", "é", "😀", "\ud800", "\ufeff"));
const number = fc.oneof(fc.maxSafeNat(), fc.constantFrom(0, -0, Number.MAX_SAFE_INTEGER));
const invalid = expect.objectContaining({ code: "INVALID_ARGUMENT" });

test("keys and their parts are those of the guide's functions", () => {
  const property = fc.property(fc.array(fc.oneof(fc.string({ unit }), number)), (parts) => {
    const key = guide.toKey(...parts);
    expect(toKey(...parts)).toBe(key);
    expect(fromKey(key)).toEqual(guide.fromKey(key));
  });
  fc.assert(property, options);
  expect(toKey("C# jobs", 9)).toBe("C%23%20jobs#0000000000000009#");
});

test("keys sort part by part", () => {
  const pair = fc.tuple(fc.string({ unit: ascii, maxLength: 2 }), fc.maxSafeNat());
  const property = fc.property(pair, pair, (a, b) => {
    expect(toKey(...a) < toKey(...b)).toBe(a[0] === b[0] ? a[1] < b[1] : a[0] < b[0]);
  });
  fc.assert(property, options);
});

test.each([[-1], [1.5], [Number.NaN], [2 ** 53], [1n], [undefined], [null], [true], [["a"]]])(
  "toKey rejects %o",
  (part) => expect(() => toKey("a", part as never)).toThrow(invalid),
);

test.each(["a", "a#b", "%#", "%41#", "%ff#", "a b#", undefined, Buffer.from("a#")])(
  "fromKey rejects %o",
  (key) => expect(() => fromKey(key as never)).toThrow(invalid),
);

import { expect, test } from "vitest";
import { json, lenientJson } from "../../../clerk/values/codecs.js";

/** `toJSON` keeps `JSON.stringify` recursive in the versions of V8 that can serialize plain data without a stack. */
function nest(levels: number): unknown {
  let value: unknown = [null, {}];
  for (let level = 0; level < levels; level++) value = { value };
  return { toJSON: () => value };
}

test.each([json<unknown>(), lenientJson<unknown>()])(
  "a value that is nested too deeply is rejected with the limit (%#)",
  (codec) => {
    expect(() => codec.encode(nest(100_000))).toThrow(/nested too deeply.* 1,000 levels/);
    expect(codec.encode(nest(1_000))).toBe(JSON.stringify(nest(1_000)));
  },
);

test("a stored value that is too deep for its schema is rejected with the limit", () => {
  const unwrap = (value: unknown): unknown => (Array.isArray(value) ? [unwrap(value[0])] : value);
  const codec = json({ "~standard": { validate: (value) => ({ value: unwrap(value) }) } });
  const stored = Buffer.from(`${"[".repeat(100_000)}1${"]".repeat(100_000)}`);
  expect(() => codec.decode(stored)).toThrow("nested too deeply");
});

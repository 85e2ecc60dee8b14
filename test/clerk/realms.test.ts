import { runInNewContext } from "node:vm";
import { expect, test } from "vitest";
import { bytes, json } from "../../clerk/index.js";
import { View } from "../../clerk/view.js";
import { noBytes } from "../../lib/bytes.js";
import { asError, getErrorCode } from "../../lib/errors.js";

/** Under Jest, the application and Node.js have different built-in classes. */

test("an error from another realm keeps its identity and code", () => {
  const error: unknown = runInNewContext('Object.assign(new Error("gone"), { code: "ENOENT" })');
  expect(asError(error)).toBe(error);
  expect(getErrorCode(error)).toBe("ENOENT");
});

test("a Uint8Array from another realm is a key, not a range", () => {
  const key = runInNewContext("Uint8Array.of(1)") as Uint8Array;
  expect(new View(noBytes, bytes).key(key)).toEqual(Buffer.of(1));
});

test("a promise from another realm is not stored as an empty object", () => {
  expect(() => json().encode(runInNewContext("Promise.resolve(1)"))).toThrow("missing await?");
});

test.each(["new Map([[1, 2]])", "new Set([1])", "Promise.resolve(1)"])(
  "a nested %s is not stored as an empty object",
  (code) => {
    const tags: unknown = runInNewContext(code);
    expect(() => json().encode([{ empty: {}, tags }])).toThrow('property "tags" is a');
  },
);

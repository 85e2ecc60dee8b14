import { expect, test } from "vitest";
import { checkExclusion, fencedSpans } from "./exclusion.js";

const writesBy = (...tokens: readonly number[]) =>
  tokens.map((token, at) => ({ token, revision: at + 100 }));

test("accepts sequential holders, and concurrent holders up to a semaphore's permits", () => {
  checkExclusion([]);
  checkExclusion(fencedSpans(writesBy(10, 10, 12, 20, 20)));
  checkExclusion(fencedSpans(writesBy(10, 12, 10, 20, 12, 20)), 2);
  checkExclusion([
    { token: 2, from: 5.5, to: 6 },
    { token: 1, from: 1, to: 5 },
  ]);
});

test.each([
  { name: "two interleaved holders", tokens: [10, 12, 10], permits: 1 },
  { name: "a holder nested within another", tokens: [10, 12, 12, 10], permits: 1 },
  { name: "three holders of two permits", tokens: [10, 12, 20, 10, 12], permits: 2 },
  { name: "holders out of token order", tokens: [12, 10], permits: 1 },
])("rejects $name", ({ tokens, permits }) => {
  expect(() => checkExclusion(fencedSpans(writesBy(...tokens)), permits)).toThrow(
    "mutual exclusion was violated",
  );
});

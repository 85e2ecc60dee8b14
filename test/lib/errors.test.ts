import { expect, test } from "vitest";
import { getErrorLine } from "../../lib/errorLine.js";
import { asError, getErrorMessage } from "../../lib/errors.js";
import { summarize } from "../../lib/warnings.js";

function fail(): never {
  throw new Error("unreadable");
}

test.each([
  ["text", "text"],
  [undefined, "undefined"],
  [null, "null"],
  [Symbol("gone"), "Symbol(gone)"],
  [{ code: 5, message: "no such item" }, "no such item"],
  [new AggregateError([new Error("first"), new Error("second")]), "first"],
  [new AggregateError([new Error("first")], "own"), "own"],
  [{ code: 5 }, "{ code: 5 }"],
  [{ message: { code: 5 } }, "{ code: 5 }"],
  [Object.create(null), "[Object: null prototype] {}"],
  [{ status: 401, headers: { authorization: "secret" } }, "{ status: 401, headers: [Object] }"],
])("describes the thrown value %o", (thrown, text) => {
  expect(getErrorMessage(thrown)).toBe(text);
  expect(asError(thrown).message).toBe(thrown instanceof Error ? thrown.message : text);
});

test.each([
  ["Error: own\n    at a\nCaused by: Error: first", "Error: own"],
  [
    "AggregateError: \n    at a\nCaused by: Error: first\nCaused by: Error: second",
    "AggregateError: Error: first",
  ],
  ["Error: \n    at a", "Error: "],
  ['ZodError: [\n  {\n    "path": "to"\n  }\n]\n    at a', 'ZodError: [ { "path": "to" } ]'],
  ["Error: \n\nsecond line\nCaused by: Error: first", "Error: second line"],
  [`Error: a\n${"b".repeat(300)}`, `Error: a ${"b".repeat(199)}…`],
])("shortens the stored error %j to one line", (summary, line) => {
  expect(getErrorLine(summary)).toBe(line);
});

test("describing a thrown value never throws", () => {
  const { proxy, revoke } = Proxy.revocable({}, {});
  revoke();
  const values = [proxy, { toString: fail }, { [Symbol.for("nodejs.util.inspect.custom")]: fail }];
  for (const key of ["message", "name", "stack", "cause", Symbol.toStringTag])
    for (const base of [{}, new Error("failed")])
      values.push(Object.defineProperty(base, key, { get: fail }));
  for (const thrown of values) {
    expect(getErrorMessage(thrown)).toBeTypeOf("string");
    expect(summarize(thrown)).toBeTypeOf("string");
    expect(() => asError(thrown)).not.toThrow();
  }
});

import * as v from "valibot";
import { expect, test } from "vitest";
import { z } from "zod";
import { json } from "../../clerk/index.js";

const encode = (schema: z.ZodType, field: unknown) =>
  json(z.object({ field: schema })).encode({ field });

test.each([
  ["an invalid date", z.coerce.date(), new Date(NaN)],
  ["NaN", z.coerce.number(), NaN],
  ["Infinity", z.number().nullable(), Infinity],
  ["undefined in an array", z.array(z.coerce.number()), [1, undefined]],
  ["NaN behind toJSON", z.object({ n: z.coerce.number() }), { toJSON: () => ({ n: NaN }) }],
  ["a default that the schema itself rejects", z.email().default(""), undefined],
])("%s is rejected with the name of its field", (_, schema, field) => {
  expect(() => encode(schema, field)).toThrow(/field\S*: /);
});

test.each([
  ["repairs", z.number().catch(7), NaN, "7"],
  ["strips", z.object({}), { at: new Date(NaN) }, "{}"],
  ["allows", z.coerce.date().nullable(), null, "null"],
])("what a schema %s is stored", (_, schema, field, stored) => {
  expect(encode(schema, field)).toBe(`{"field":${stored}}`);
});

test("a value that the schema accepts is still rejected if it could not be read back", () => {
  expect(() => json(v.number()).encode(Infinity)).toThrow("would not read back");
});

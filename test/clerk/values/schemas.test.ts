import * as v from "valibot";
import { expect, expectTypeOf, test } from "vitest";
import { z } from "zod";
import { json, type Namespace, type Schema } from "../../../clerk/index.js";
import { withStore } from "../fakeCluster.js";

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

test("a value with dates that the schema has parsed from strings can be written back", () =>
  withStore(async ({ clerk }) => {
    const date = v.pipe(v.string(), v.toDate());
    const schema = v.object({ n: v.number(), at: date, visits: v.optional(v.array(date)) });
    const [users, at] = [clerk.json("user/", schema), "2030-01-01T00:00:00.000Z"];
    await users.put("a", { n: 1, at, visits: [at] });
    await users.update("a", (user) => user && { ...user, n: 2 });
    await users.transact(async (tx) => void tx.put("b", (await tx.get("a"))!));
    await users.withCodec(json(schema)).put("c", (await users.get("b"))!);
    expect(await users.get("c")).toEqual({ n: 2, at: new Date(at), visits: [new Date(at)] });
    // @ts-expect-error -- a number is neither a string nor a Date.
    await expect(users.put("a", { n: 1, at: 5 })).rejects.toThrow("at: ");
  }));

test("no other result of a schema is accepted as its input", () =>
  withStore(async ({ clerk }) => {
    const times = clerk.json("", v.pipe(v.number(), v.toDate()));
    expectTypeOf(times).toEqualTypeOf<Namespace<number, Date>>();
    const lengths = clerk.json(
      "",
      z.string().transform((it) => it.length),
    );
    expectTypeOf(lengths).toEqualTypeOf<Namespace<string, number>>();
    const open = <In, Out>(schema: Schema<In, Out>): Namespace<In, Out> => clerk.json("", schema);
    expectTypeOf(open(z.json())).toEqualTypeOf(clerk.json("", z.json()));
  }));

test("a schema that transforms one field may have recursive JSON in another", () =>
  withStore(async ({ clerk }) => {
    const schema = z.object({ extra: z.json(), count: z.string().transform(Number) });
    const items = clerk.json("items/", schema);
    // @ts-expect-error -- the schema reads a string.
    await expect(items.put("a", { extra: [1], count: 1 })).rejects.toThrow("count");
    expectTypeOf({ extra: [1], count: "1" }).toExtend<Parameters<typeof items.put>[1]>();
  }));

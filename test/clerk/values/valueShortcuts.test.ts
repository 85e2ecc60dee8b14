/** Compares each shortcut for typed values with the plain path, on seeded random input. */

import { inspect } from "node:util";
import { expect, test } from "vitest";
import { z } from "zod";
import { json, type Schema, type ValueCodec } from "../../../clerk/index.js";
import { freezeJson, toFrozenCopy } from "../../../clerk/recipes/frozenCopy.js";
import { liveMap } from "../../../clerk/recipes/index.js";
import { decodesPlainJson } from "../../../clerk/values/codecs.js";
import { JsonEdit } from "../../../clerk/values/jsonEdit.js";
import { toBytes } from "../../../clerk/view.js";
import { Prng } from "../../support/prng.js";
import { withStore } from "../fakeCluster.js";

const seeds = Array.from({ length: 300 }, (_, at) => at + 1);
const names = ["a", "b", "0", "", "null", "__proto__", "constructor", "toJSON", "length"];
const jsonLeaves = [null, null, null, 0, -0, 1.5, 2 ** 60, true, "", "null", "緑", "\ud800"];
const otherLeaves = [NaN, -Infinity, undefined, new Date(0), new Date(NaN), Object(NaN), () => 1];

function createValue(prng: Prng, depth = 3): unknown {
  if (depth === 0 || prng.chance(0.2)) {
    const leaves: unknown[] = prng.chance(0.85) ? jsonLeaves : otherLeaves;
    return leaves[prng.int(0, leaves.length - 1)];
  }
  const items = Array.from({ length: prng.int(0, 3) }, () => createValue(prng, depth - 1));
  if (prng.chance(0.15)) return { toJSON: () => items[0] };
  return prng.chance(0.5) ? items : Object.fromEntries(items.map((it) => [prng.pick(names), it]));
}

type Step = (value: unknown) => unknown;

/** Applies `step` to each part of `value`, from the leaves up, and in place. */
function mapParts(value: unknown, step: Step): unknown {
  if (typeof value === "object" && value !== null)
    for (const [name, it] of Object.entries(value)) Reflect.set(value, name, mapParts(it, step));
  return step(value);
}

function ifRecord(change: (record: object) => unknown): Step {
  return (it) => (typeof it === "object" && it !== null && !Array.isArray(it) ? change(it) : it);
}

function toSchema(parse: (input: unknown) => unknown): Schema<unknown> {
  return { "~standard": { validate: (input) => ({ value: parse(input) }) } };
}

function attempt(call: () => unknown): unknown {
  try {
    return call();
  } catch (error) {
    return String(error);
  }
}

test.each<[string, Step]>([
  ["keeps everything", (it) => it],
  ["turns null into 0", (it) => (it === null ? 0 : it)],
  ["turns null into NaN", (it) => (it === null ? NaN : it)],
  ["turns NaN into null", (it) => (Number.isNaN(it) ? null : it)],
  ["doubles numbers", (it) => (typeof it === "number" ? 2 * it : it)],
  ["appends an item", (it) => (Array.isArray(it) ? [...it, 1] : it)],
  ["turns arrays into objects", (it) => (Array.isArray(it) ? Object.assign({}, it) : it)],
  ["adds a field", ifRecord((it) => ({ ...it, size: Object.keys(it).length }))],
  ["drops a field", ifRecord((it) => Object.fromEntries(Object.entries(it).slice(0, -1)))],
  ["reverses fields", ifRecord((it) => Object.fromEntries(Object.entries(it).toReversed()))],
  ["returns Maps", ifRecord((it) => new Map(Object.entries(it)))],
  [
    "hides a toJSON",
    ifRecord((it) => Object.defineProperty({ ...it }, "toJSON", { value: () => [it] })),
  ],
])("a schema that %s gets the same input, with the same outcome, on each path", (_, step) => {
  const write = (seed: number, second: unknown): unknown => {
    const inputs: string[] = [];
    const schema = toSchema((input) => {
      const pair = input as unknown[];
      inputs.push(inspect(pair[0], { depth: null }));
      return Object.assign(pair, [mapParts(pair[0], step), null]);
    });
    const outcome = attempt(() => json(schema).encode([createValue(new Prng(seed)), second]));
    return { outcome, input: inputs[0] };
  };
  // JSON turns the undefined into null, which rules out every shortcut.
  for (const seed of seeds)
    expect(write(seed, null), `seed ${seed}`).toEqual(write(seed, undefined));
});

test.each<[string, Step]>([
  ["drops a field", ifRecord((it) => ({ ...it, a: undefined }))],
  ["strips a field", ifRecord((it) => Object.fromEntries(listKnown(it)))],
  ["strips and reverses fields", ifRecord((it) => Object.fromEntries(listKnown(it).toReversed()))],
  [
    "strips a field and reverses items",
    (it) =>
      Array.isArray(it)
        ? it.toReversed()
        : ifRecord((record) => Object.fromEntries(listKnown(record)))(it),
  ],
])("an edit through a schema that %s has the same outcome on each path", (_, step) => {
  const edit = (seed: number, last: unknown): unknown => {
    const codec = json(toSchema((input) => [mapParts((input as unknown[])[0], step), last]));
    const stored = Buffer.from(JSON.stringify([{ a: 1, b: createValue(new Prng(seed)) }, "x"]));
    return attempt(() => new JsonEdit().run(() => codec.encode(codec.decode(stored))));
  };
  // Both have the same JSON form, but `toJSON` rules out the shortcuts.
  for (const seed of seeds)
    expect(edit(seed, "x"), `seed ${seed}`).toEqual(edit(seed, { toJSON: () => "x" }));
});

function listKnown(record: object): [string, unknown][] {
  return Object.entries(record).filter(([name]) => name !== "a");
}

test("an edit keeps an unknown field that changes only the order of the schema's result", () => {
  const schema = toSchema((input) => {
    const { a, b, extra } = input as Record<string, unknown>;
    return extra === undefined ? { a, b } : { b, a };
  });
  const [codec, stored] = [json(schema), '{"a":1,"b":2,"extra":3}'];
  expect(new JsonEdit().run(() => codec.encode(codec.decode(Buffer.from(stored))))).toBe(stored);
});

const errorWith = (text: string): unknown => expect.stringContaining(text);

test("a schema gets the JSON form, with the original in place of each null", () => {
  const restore = (form: unknown, original: unknown): unknown => {
    if (form === null || typeof form !== "object") return form ?? original;
    const given = Object(original);
    const source = typeof given.toJSON === "function" ? given.toJSON() : given;
    for (const [name, field] of Object.entries(form))
      Reflect.set(form, name, restore(field, source[name]));
    return form;
  };
  for (const seed of seeds) {
    const value = [createValue(new Prng(seed))];
    const inputs: unknown[] = [];
    attempt(() => json(toSchema((input) => inputs.push(input))).encode(value));
    const expected = restore(JSON.parse(JSON.stringify(value)), value);
    expect(inspect(inputs[0], false, null), `seed ${seed}`).toBe(inspect(expected, false, null));
  }
});

test("a schema's shortcut leaves cycles and built-in objects to the usual errors", () => {
  const cycle: unknown[] = [];
  cycle.push(cycle, cycle);
  const codec = json(z.unknown());
  expect(() => codec.encode(cycle)).toThrow("circular");
  expect(() => codec.encode([Math])).toThrow("which JSON turns into {}");
});

test("a write is rejected exactly if it holds a number or a date that JSON turns into null", () => {
  for (const seed of seeds) {
    const value = [createValue(new Prng(seed))];
    let isLossy = false;
    const encoded = JSON.stringify(value, function (this: Record<string, unknown>, key, it) {
      isLossy ||= typeof it === "number" && !Number.isFinite(it);
      isLossy ||= it === null && this[key] instanceof Date;
      return it as unknown;
    });
    const expected = isLossy ? errorWith("which JSON turns into null") : encoded;
    const outcome = attempt(() => json().encode(value));
    expect(outcome, `seed ${seed}`).toEqual(expected);
  }
});

test("a value with null is validated once", () => {
  let calls = 0;
  const codec = json(toSchema((input) => (calls++, input)));
  codec.encode({ note: null, items: [null, "null"] });
  codec.encode({ note: null, items: [null, "null"], at: new Date(0) });
  expect(calls).toBe(2);
});

test("a string is rejected exactly if UTF-8 would change it", () => {
  const units = ["a", "é", "緑", "\uFFFD", "😀", "😀", "\ud83d", "\ude00", "x".repeat(70)];
  for (const seed of seeds) {
    const prng = new Prng(seed);
    const text = Array.from({ length: prng.int(0, 5) }, () => prng.pick(units)).join("");
    const bytes = Buffer.from(text);
    const expected = bytes.toString() === text ? bytes : errorWith("surrogate");
    const outcome = attempt(() => toBytes(text, "value"));
    expect(outcome, `seed ${seed}`).toEqual(expected);
  }
});

test("an edit is rejected exactly if it would change an integer", () => {
  for (const seed of seeds) {
    const prng = new Prng(seed);
    const digits = Array.from({ length: prng.pick([13, 14, 15, 15, 16, 19]) }, () =>
      prng.int(0, 9),
    );
    const integer = `${prng.pick(["9", "-9", "1"])}${digits.join("")}`;
    const stored = `["${prng.pick(["x", "緑"]).repeat(prng.int(0, 20))}",${integer}]`;
    const [codec, edit] = [json(), new JsonEdit()];
    const outcome = attempt(() => edit.run(() => codec.encode(codec.decode(Buffer.from(stored)))));
    const isExact = String(Number(integer)) === integer;
    expect(outcome, `seed ${seed}`).toEqual(isExact ? stored : errorWith("2^53"));
  }
});

/** Spells out the prototypes, and the flags of every property. */
function describeDeeply(value: unknown): unknown {
  if (typeof value !== "object" || value === null) return value;
  const properties = Object.entries(Object.getOwnPropertyDescriptors(value));
  return [
    Object.getPrototypeOf(value) === (Array.isArray(value) ? Array : Object).prototype,
    Object.isFrozen(value),
    properties.map(([name, it]) => [name, { ...it, value: describeDeeply(it.value) }]),
  ];
}

test("freezing parsed JSON in place gives what a frozen copy does", () => {
  for (const seed of seeds) {
    const encoded = JSON.stringify(createValue(new Prng(seed))) ?? "null";
    expect(describeDeeply(freezeJson(JSON.parse(encoded))), `seed ${seed}`).toEqual(
      describeDeeply(toFrozenCopy(JSON.parse(encoded))),
    );
  }
});

test("only the values of json() without a schema count as the reader's own", () => {
  const codecs: ValueCodec<unknown>[] = [json(), json(z.unknown()), { ...json(), decode: () => 1 }];
  expect(codecs.map(decodesPlainJson)).toEqual([true, false, false]);
});

test("a live map freezes JSON at any depth, but not an object that a replaced decode returns", () =>
  withStore(async ({ clerk }) => {
    await clerk.put("a", "[".repeat(50_000) + "]".repeat(50_000));
    const shared = { seats: [1] };
    const plain = await liveMap(clerk.withCodec(json<unknown[]>()));
    const replaced = await liveMap(clerk.withCodec({ ...json(), decode: () => shared }));
    await Promise.all([plain.stop(), replaced.stop()]);
    let innermost = plain.get("a")!;
    while (innermost.length > 0) innermost = innermost[0] as unknown[];
    const objects = [innermost, replaced.get("a")!.seats, shared.seats];
    expect(objects.map(Object.isFrozen)).toEqual([true, true, false]);
  }));

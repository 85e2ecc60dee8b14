/** Random edits of values in which every object has an identity that its schema doesn't know. */

import * as v from "valibot";
import { describe, expect, test } from "vitest";
import { z } from "zod";
import { json, type Schema } from "../../../clerk/index.js";
import { JsonEdit } from "../../../clerk/values/jsonEdit.js";
import { Prng } from "../../support/prng.js";
import { withStore } from "../fakeCluster.js";

// oxlint-disable-next-line typescript/no-explicit-any -- one generator edits the values of all schemas.
type Item = Record<string, any>;
type Step = (items: Item[]) => Item[];

const runsPerSchema = Number(process.env["UNKNOWN_FIELDS_RUNS"] ?? 25);
const advice = "a second namespace with the same prefix, whose schema only validates";

const zodFields = {
  n: z.number(),
  tag: z.string().toLowerCase(),
  count: z.number().default(1),
  owner: z.object({ id: z.number() }).optional(),
  user: z.object({ id: z.number() }).optional(),
  parts: z.array(z.object({ size: z.number().default(0) })),
};
const zodCard = z.object({ ...zodFields, type: z.literal("card") });
const zodCash = z.object({ ...zodFields, type: z.literal("cash"), note: z.string().optional() });
const valibotFields = {
  n: v.number(),
  tag: v.pipe(v.string(), v.toLowerCase()),
  count: v.optional(v.number(), 1),
  owner: v.optional(v.object({ id: v.number() })),
  user: v.optional(v.object({ id: v.number() })),
  parts: v.array(v.object({ size: v.optional(v.number(), 0) })),
};
const valibotCard = v.object({ ...valibotFields, type: v.literal("card") });
const valibotCash = v.object({
  ...valibotFields,
  type: v.literal("cash"),
  note: v.optional(v.string()),
});

/** Each returns the schema of `{ items }`, which takes `step` after or before it parses the items. */
const libraries: Record<string, (step: Step) => Schema<unknown, Item>> = {
  "zod, discriminatedUnion": (step) =>
    z.object({ items: z.array(z.discriminatedUnion("type", [zodCard, zodCash])).transform(step) }),
  "zod, union": (step) => z.object({ items: z.array(z.union([zodCard, zodCash])).transform(step) }),
  "zod, preprocess": (step) =>
    z.object({
      items: z.preprocess(step, z.array(z.discriminatedUnion("type", [zodCard, zodCash]))),
    }),
  "valibot, variant": (step) =>
    v.object({
      items: v.pipe(
        v.array(v.variant("type", [valibotCard, valibotCash])),
        v.transform((all) => step(all)),
      ),
    }),
  "valibot, union": (step) =>
    v.object({
      items: v.pipe(
        v.array(v.union([valibotCard, valibotCash])),
        v.transform((all) => step(all)),
      ),
    }),
};

const noStep: Step = (items) => items;
const steps: Record<string, Step> = {
  sorts: (items) => items.toSorted((a, b) => a["n"] - b["n"]),
  filters: (items) => items.filter((item) => item["n"] !== 0),
  renumbers: (items) => items.map((item, n) => ({ ...item, n })),
  "sorts and renumbers": (items) => steps["renumbers"]!(steps["sorts"]!(items)),
  renames: (items) => items.map(({ user, ...item }) => (user ? { ...item, owner: user } : item)),
};

/** Few distinct values make items that differ only in their identity. Only cash knows `note`. */
function createItem(prng: Prng): Item {
  return {
    type: prng.pick(["card", "cash"]),
    n: prng.pick([0, 1, 2]),
    tag: prng.pick(["a", "a", "A"]),
    ...prng.pick([{}, { count: 1 }, { count: 2 }]),
    ...prng.pick([{}, { owner: { id: 1 } }, { user: { id: 1 } }]),
    ...prng.pick([{}, { note: "x" }, { note: "y" }]),
    parts: prng.pick([[], [{ size: 1 }], [{}, { size: 1 }]]),
  };
}

/** Gives each object in `value` an `identity` with the given probability. */
function identify(value: unknown, prng: Prng, share: number, path = ""): unknown {
  if (Array.isArray(value))
    return value.map((it, at) => identify(it, prng, share, `${path}/${at}`));
  if (typeof value !== "object") return value;
  const fields = Object.entries(value!).map(([name, it]) => [
    name,
    identify(it, prng, share, `${path}/${name}`),
  ]);
  return { ...Object.fromEntries(fields), ...(prng.chance(share) && { identity: path }) };
}

/** Returns an edit that depends only on positions, so that it does the same to the model. */
function createEdit(prng: Prng): Step {
  const [at, n, added] = [prng.pick([0, 1, 2]), prng.pick([0, 1, 3]), createItem(prng)];
  // A card would strip it: a function can't add an unknown field.
  delete added["note"];
  const change =
    (fields: (item: Item) => Item): Step =>
    (items) =>
      items.map((item, index) => (index === at ? { ...item, ...fields(item) } : item));
  return prng.pick<Step>([
    noStep,
    (items) => items.toReversed(),
    (items) => items.toSpliced(at, 1),
    (items) => items.toSpliced(at, 0, added),
    (items) => [...items, ...items.slice(at, at + 1)],
    change(() => ({ n })),
    change(() => ({ tag: "B", count: undefined })),
    change((item) => ({ parts: [{}, ...item["parts"].toReversed()] })),
  ]);
}

/** The model of parsing, which strips nothing. */
function normalize(items: Item[]): Item[] {
  return items.map((item) => ({
    ...item,
    tag: item["tag"].toLowerCase(),
    count: item["count"] ?? 1,
    parts: item["parts"].map((part: Item) => ({ size: 0, ...part })),
  }));
}

/** Does what `update` and `transact` do with a value, without their round trips. */
function rewrite(schema: Schema<unknown, Item>, stored: Item, change: Step): unknown {
  const [codec, edit] = [json(schema), new JsonEdit()];
  const old = edit.run(() => codec.decode(Buffer.from(JSON.stringify(stored))));
  const changed = { ...old, items: change(old["items"]) };
  return JSON.parse(edit.run(() => codec.encode(changed)) as string);
}

function* generateCases(shares: number[]): Generator<{ stored: Item; edit: Step; label: string }> {
  for (let seed = 1; seed <= runsPerSchema; seed++) {
    const prng = new Prng(seed);
    const items = Array.from({ length: prng.pick([1, 2, 3, 4]) }, () => createItem(prng));
    const share = prng.pick(shares);
    if (share === 0) for (const item of items) if (item["type"] === "card") delete item["note"];
    const stored = identify({ items }, prng, share) as Item;
    const [first, second] = [createEdit(prng), createEdit(prng)];
    yield {
      stored,
      edit: (all) => second(first(all)),
      label: `seed ${seed}: ${JSON.stringify(stored)}`,
    };
  }
}

function predict(stored: Item, step: Step, edit: Step): Item {
  return { ...stored, items: step(normalize(edit(step(normalize(stored["items"]))))) };
}

describe.each(Object.entries(libraries))("%s", (library, createSchema) => {
  const plain = createSchema(noStep);

  test("a schema with defaults keeps every field, and rejects no edit", () => {
    for (const { stored, edit, label } of generateCases([1, 0.3]))
      expect([label, rewrite(plain, stored, edit)]).toEqual([label, predict(stored, noStep, edit)]);
  });

  test.each(Object.entries(steps))(
    "a schema that %s keeps every field, or gives advice that does",
    (_name, step) => {
      const schema = createSchema(step);
      let rejections = 0;
      for (const { stored, edit, label } of generateCases([1, 0.3, 0.05])) {
        let after: unknown;
        try {
          after = rewrite(schema, stored, edit);
        } catch (error) {
          if (!String(error).includes(advice)) throw error;
          rejections++;
          after = rewrite(plain, stored, (items) => step(edit(step(items))));
        }
        expect([label, after]).toEqual([label, predict(stored, step, edit)]);
      }
      expect(rejections).toBeGreaterThan(0);
      expect(rejections).toBeLessThan(runsPerSchema);
    },
  );

  test("no step fails the write of a value without unknown fields", () => {
    for (const [name, step] of Object.entries(steps)) {
      // Nothing shows whether the schema knows the fields of an item that it drops without parsing it.
      if (library === "zod, preprocess" && name === "filters") continue;
      const schema = createSchema(step);
      for (const { stored, edit, label } of generateCases([0]))
        expect([label, rewrite(schema, stored, edit)]).toEqual([
          label,
          predict(stored, step, edit),
        ]);
    }
  });
});

test.each(["update", "transact"])("%s rejects an unsorted write, and its advice works", (method) =>
  withStore(async ({ clerk }) => {
    const members = z.array(z.object({ n: z.number() }));
    const [sort, stored] = [steps["sorts"]!, [{ n: 2, role: "admin" }]];
    const write = (schema: Schema<unknown, Item[]>, change: Step): Promise<unknown> => {
      const teams = clerk.json("team/", schema);
      if (method === "update") return teams.update("a", (old) => change(old!));
      return teams.transact(async (tx) => void tx.put("a", change((await tx.get("a"))!)));
    };
    await clerk.json("team/").put("a", stored);
    const failure = write(members.transform(sort), (old) => [...old, { n: 1 }]);
    await expect(failure).rejects.toMatchObject({
      code: "INVALID_ARGUMENT",
      message: expect.stringContaining(advice),
    });
    expect(await clerk.json("team/").get("a")).toEqual(stored);
    await write(members, (old) => sort([...old, { n: 1 }]));
    expect(await clerk.json("team/").get("a")).toEqual([{ n: 1 }, ...stored]);
  }),
);

/** What JSON and a schema store, and how a list is continued. */

import { runInNewContext } from "node:vm";
import { expect, test } from "vitest";
import { z } from "zod";
import { text, type KeyRange } from "../../../clerk/index.js";
import { Queue } from "../../../clerk/recipes/index.js";
import { startNode } from "../../../embed/index.js";
import { withStore } from "../fakeCluster.js";

const stored = (id: number) => ({ id, name: "Ada", born: new Date(0) });

test("the schema's result is stored, and returned by update", () =>
  withStore(async ({ clerk }) => {
    let ids = 0;
    const schema = z.object({
      id: z.number().default(() => ++ids),
      name: z.string().trim(),
      born: z.coerce.date(),
    });
    const users = clerk.json("user/", schema);
    const input = { name: " Ada ", born: 0, isAdmin: true };
    await users.put("a", input);
    await users.transaction().put("b", input).commit();
    expect(await users.update("c", () => input)).toEqual(stored(3));
    expect(await users.getMany(["a", "b", "c"])).toEqual([1, 2, 3].map(stored));
    expect(await clerk.get("user/a")).toBe(JSON.stringify(stored(1)));
  }));

test.each<(value: number) => unknown>([(it) => it * 100, String, BigInt, (it) => new Set([it])])(
  "transform %# is rejected, because its result would not read back",
  (transform) =>
    withStore(async ({ clerk }) => {
      const schema = z.number().transform((value) => transform(value));
      await expect(clerk.json("", schema).put("a", 5)).rejects.toThrow("withCodec");
      await expect(clerk.json("", schema).update("a", () => 5)).rejects.toThrow("withCodec");
      await expect(new Queue(clerk, "jobs", schema).enqueue(5)).rejects.toThrow("handler");
      expect(await clerk.count()).toBe(0);
    }),
);

test("json requires a prefix, and startNode a real directory", async () => {
  await withStore(async ({ clerk }) =>
    expect(() => clerk.json(undefined as never)).toThrow("prefix"),
  );
  await expect(startNode({ dataDir: ":memory:" })).rejects.toThrow("startTestCluster");
});

test.each(["", "a/"])("`after` stays within every range of the namespace %j", (prefix) =>
  withStore(async ({ clerk }) => {
    const keys = ["", "\0", "!", "a", "a/", "a/\0", "a/a", "a/a/", "a/b", "a0", "b"];
    for (const key of [...keys, ".mprpc/hidden"]) await clerk.put(key, "");
    const ranges: KeyRange[] = [{ prefix: "" }, { prefix: "a/" }, { from: "!", to: "a0" }];
    for (const range of ranges)
      for (const reverse of [false, true]) {
        const list = async (after?: string) => {
          const entries = await clerk.namespace(prefix).list(range, { reverse, after }).toArray();
          return entries.map(({ key }) => key);
        };
        const all = await list();
        for (const after of [...keys, ".mprpc/a", "z"])
          expect(await list(after)).toEqual(
            all.filter((key) => (reverse ? key < after : key > after)),
          );
      }
  }),
);

test.each<[string, unknown]>([
  ["ArrayBuffer", new ArrayBuffer(1)],
  ["ArrayBuffer", runInNewContext("new ArrayBuffer(1)")],
  ["SharedArrayBuffer", new SharedArrayBuffer(1)],
  ["DataView", new DataView(new ArrayBuffer(1))],
  ["Blob", new Blob(["a"])],
  ["File", new File(["a"], "a.txt")],
  ["RegExp", /a/],
  ["URLSearchParams", new URLSearchParams("a=1")],
])("a value of the type %s is rejected, because JSON would lose it", (type, value) =>
  withStore(async ({ clerk, model }) => {
    const values = clerk.json("");
    const error = { code: "INVALID_ARGUMENT", message: expect.stringContaining(`type ${type},`) };
    await expect(values.put("a", value)).rejects.toMatchObject(error);
    await expect(values.update("a", () => ({ list: [value] }))).rejects.toMatchObject(error);
    await expect(new Queue(clerk, "jobs").enqueue({ value })).rejects.toMatchObject(error);
    await expect(clerk.put("a", value as never)).rejects.toThrow("wrap an ArrayBuffer");
    expect(model.data).toEqual({});
  }),
);

test("empty objects are stored, beside values that JSON can convert", () =>
  withStore(async ({ clerk }) => {
    const empty = [{}, Object.create(null), new Uint8Array(0)];
    const converted = [new Date(0), new URL("a:b"), Object(1), () => {}, null];
    await clerk.json("").put("a", [empty, converted]);
    expect(await clerk.get("a")).toBe(JSON.stringify([empty, converted]));
  }));

class TaggedError extends Error {
  readonly [Symbol.toStringTag] = "TaggedError";
}

test.each<[string, unknown, object]>([
  ["an Error", new Error("a"), {}],
  ["an Error of another realm", runInNewContext("new TypeError('a')"), {}],
  ["an Error with its own tag", new TaggedError("a"), {}],
  ["an Error with a code", Object.assign(new Error("a"), { code: 1 }), { code: 1 }],
  ["a DOMException", AbortSignal.abort().reason, {}],
])("%s is stored with its enumerable properties", (_, error, expected) =>
  withStore(async ({ clerk }) => {
    const [values, queue] = [clerk.json(""), new Queue(clerk, "jobs")];
    await values.put("a", error);
    await values.update("b", () => ({ error }));
    expect(await values.getMany(["a", "b"])).toEqual([expected, { error: expected }]);
    expect((await queue.get(await queue.enqueue([error])))?.message).toEqual([expected]);
  }),
);

test.each([
  ["value is NaN", NaN],
  ['property "balance" is NaN', { owner: null, balance: 500 + Number(undefined) }],
  ['property "1" is Infinity', { limits: [1, Infinity] }],
  ['property "n" is -Infinity', { toJSON: () => ({ n: -Infinity }) }],
  ['property "0" is NaN', Float64Array.of(NaN)],
  ["value is an invalid Date", new Date(NaN)],
  ['property "due" is an invalid Date', { due: new Date("soon") }],
  ['property "0" is an invalid Date', [runInNewContext("new Date(NaN)")]],
])("JSON rejects a write whose %s", (problem, value) =>
  withStore(async ({ clerk, model }) => {
    const error = { code: "INVALID_ARGUMENT", message: expect.stringContaining(problem) };
    for (const values of [clerk.json(""), clerk.json("", z.unknown())]) {
      await expect(values.put("a", value)).rejects.toMatchObject({ ...error, key: "a" });
      await expect(values.update("a", () => value)).rejects.toMatchObject(error);
    }
    await expect(new Queue(clerk, "jobs").enqueue(value)).rejects.toMatchObject(error);
    expect(model.data).toEqual({});
  }),
);

test("JSON accepts null, and a non-finite number that it does not serialize", () =>
  withStore(async ({ clerk }) => {
    const hidden = { ratio: NaN, toJSON: () => "null" };
    const value = [null, undefined, hidden, Object.assign([], { extra: NaN })];
    await clerk.json("").put("a", value);
    expect(await clerk.get("a")).toBe('[null,null,"null",[]]');
  }));

test("append rejects a custom codec, which may encrypt", () =>
  withStore(async ({ clerk, model }) => {
    const secrets = clerk.withCodec({ encode: btoa, decode: (bytes) => atob(String(bytes)) });
    const problem = "append would ignore this namespace's custom codec";
    await expect(secrets.append("a", "x")).rejects.toThrow(problem);
    expect(() => secrets.transaction().append("a", "x")).toThrow(problem);
    expect(() => clerk.transaction().in(secrets).append("a", "x")).toThrow(problem);
    expect(model.data).toEqual({});
    await secrets.withCodec(text).append("a", "x");
    expect(model.data).toEqual({ a: "x" });
  }));

/** The prefixes and codecs that a namespace rejects, and the ways out that its errors name. */

import { expect, test } from "vitest";
import { z } from "zod";
import { bytes, json, text } from "../../clerk/index.js";
import { withStore } from "./fakeCluster.js";

test.each(["tenant/9", "user", "租户", "٣", "e\u0301", "कि", "𝔘"])(
  "the prefix %j is rejected, and opens its keys as bytes",
  (prefix) =>
    withStore(async ({ clerk }) => {
      const [withSeparator, asBytes] = [`"${prefix}/"`, `Buffer.from("${prefix}")`];
      for (const open of [() => clerk.namespace(prefix), () => clerk.json(prefix)]) {
        expect(open).toThrow(expect.objectContaining({ code: "INVALID_ARGUMENT" }));
        expect(open).toThrow(withSeparator);
        expect(open).toThrow(asBytes);
      }
      await clerk.put(`${prefix}key`, "1");
      expect(await clerk.json(Buffer.from(prefix)).get("key")).toBe(1);
      expect(await clerk.count({ prefix })).toBe(1);
      await clerk.reserved(prefix).put("key", "2");
      expect(await clerk.get(`.mprpc/${prefix}key`)).toBe("2");
    }),
);

test.each(["", "a/", "a:", "a-", "a_", "a.", "a ", "a\0", "a\n", "a。", "a❤️"])(
  "the prefix %j is accepted",
  (prefix) =>
    withStore(async ({ clerk }) => {
      await clerk.namespace(prefix).put("key", "1");
      expect(await clerk.get(`${prefix}key`)).toBe("1");
    }),
);

const encode = (value: string | Uint8Array) => Buffer.from(value).toString("base64");

test("json rejects a view whose codec it would drop, unless withCodec(text) drops it first", () =>
  withStore(async ({ clerk }) => {
    for (const codec of [
      { encode, decode: String },
      { ...text, encode },
    ]) {
      const secrets = clerk.withCodec(codec).namespace("secret/");
      expect(() => secrets.json("user/")).toThrow("withCodec(text)");
      await secrets.withCodec(text).json("user/").put("1", "Ada");
      expect(await clerk.get("secret/user/1")).toBe('"Ada"');
    }
  }));

test("json replaces a built-in codec", () =>
  withStore(async ({ clerk }) => {
    const views = [clerk.withCodec(bytes), clerk.withCodec(json()), clerk.json("", z.string())];
    for (const [at, view] of views.entries()) await view.json("n/").put(String(at), at);
    expect(await clerk.getMany(["n/0", "n/1", "n/2"])).toEqual(["0", "1", "2"]);
  }));

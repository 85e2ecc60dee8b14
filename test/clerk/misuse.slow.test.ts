/** What new users get wrong, or expect from other stores. */

import { AsyncLocalStorage } from "node:async_hooks";
import * as valibot from "valibot";
import { afterAll, beforeAll, describe, expect, expectTypeOf, it } from "vitest";
import { z } from "zod";
import { bytes, Clerk, deleteKey, reservedPrefix, type Schema } from "../../clerk/index.js";
import { startTestCluster, type TestCluster } from "../../embed/testing/index.js";

let cluster: TestCluster;
let clerk: Clerk;
beforeAll(async () => {
  cluster = await startTestCluster();
  clerk = cluster.clerk();
});
afterAll(() => cluster.close());

const invalid = { code: "INVALID_ARGUMENT" };

it("no argument is either a key or a range", async () => {
  const [range, key] = [{ prefix: "" } as never, "user/" as never];
  const calls: (() => unknown)[] = [
    () => clerk.delete(range),
    () => clerk.get(range),
    () => clerk.has(range),
    () => clerk.watch(range),
    () => clerk.transaction().delete(range),
    () => clerk.transaction().read(range),
    () => clerk.transaction().check(range, null),
    () => clerk.list(key),
    () => clerk.count(key),
    () => clerk.watchRange(key),
    () => clerk.deleteRange(key),
    () => clerk.deleteRange(undefined as never),
    () => clerk.deleteRange(null as never),
    () => clerk.transaction().deleteRange(key),
    () => clerk.transaction().readRange(key),
    () => clerk.transaction().compareRange(key, "version", "=", 0),
  ];
  for (const call of calls)
    await expect(Promise.resolve().then(call)).rejects.toMatchObject(invalid);
});

it.each(["", ".", "user/"])("the ranges of namespace %j skip its locks", async (prefix) => {
  const users = clerk.json<number>(prefix);
  const all = { prefix: "" };
  await users.deleteRange(all);
  const events = users.watchRange();
  const [lock, leadership] = [await users.lock("1"), await users.election("1").campaign("me")];
  await users.transaction().compareRange(all, "version", "=", 0).put("!", 1).put("z", 2).commit();
  const both = [{ value: 1 }, { value: 2 }];
  expect((await events.next()).value).toMatchObject({ key: "!" });
  expect(await users.count()).toBe(2);
  expect(await users.list().toArray()).toMatchObject(both);
  expect(await users.list(all, { reverse: true, limit: 1 }).toArray()).toMatchObject([
    { value: 2 },
  ]);
  expect((await users.transaction().readRange(all).commit()).reads).toMatchObject([both]);
  expect((await users.deleteRange(all)).count).toBe(2);
  expect(await users.tryLock("1")).toBeUndefined();
  expect(await clerk.count({ prefix: reservedPrefix })).toBe(2);
  await Promise.all([lock.release(), leadership.resign(), events.return()]);
});

it("a watch sees its own Clerk's next write, and after `ready` that of any client", async () => {
  const other = cluster.clerk();
  const own = other.watch("watched");
  await other.put("watched", "1");
  const foreign = other.watch("watched");
  await foreign.ready();
  await clerk.put("watched", "2");
  expect((await own.next()).value).toMatchObject({ value: "1" });
  expect((await foreign.next()).value).toMatchObject({ value: "2" });
});

it("plaintext beyond loopback is never an accident", async () => {
  for (const secret of [undefined, "", []])
    expect(() => new Clerk("127.0.0.1:1", { secret: secret as never })).toThrow(/secret/);
  expect(() => new Clerk("192.0.2.1:1")).toThrow(/allowPlaintext/);
  await new Clerk("192.0.2.1:1", { allowPlaintext: true }).close();
});

it("values are strings, and bytes are never altered", async () => {
  await expect(clerk.put("value", {} as never)).rejects.toThrow(/clerk.json/);
  await expect(clerk.put("value", "\ud800")).rejects.toMatchObject(invalid);
  await clerk.put("value", "\ufeffé");
  expect(await clerk.get("value")).toBe("\ufeffé");
  await clerk.put("value", Uint8Array.of(0xff));
  await expect(clerk.get("value")).rejects.toMatchObject({ code: "UNDECODABLE", key: "value" });
  expect(await clerk.withCodec(bytes).get("value")).toEqual(Buffer.of(0xff));
});

describe("a schema", () => {
  const schemas: [string, Schema<{ age: number }, { age: number }>][] = [
    ["zod", z.object({ age: z.number() })],
    ["valibot", valibot.object({ age: valibot.number() })],
  ];

  it.each(schemas)("from %s validates writes and reads", async (name, schema) => {
    const people = clerk.json(`${name}/`, schema);
    await people.put("ada", { age: 36 });
    await expect(people.put("ada", { age: "old" as never })).rejects.toThrow(/age/);
    expect(await people.get("ada")).toEqual({ age: 36 });
    await clerk.put(`${name}/ada`, "{}");
    await expect(people.get("ada")).rejects.toMatchObject({ code: "UNDECODABLE" });
  });

  it("determines the types", async () => {
    const dates = clerk.json(
      "date/",
      z.string().transform((each) => new Date(each)),
    );
    await dates.put("a", "1970-01-01");
    const date = await dates.get("a");
    expectTypeOf(date).toEqualTypeOf<Date | undefined>();
    expect(date).toEqual(new Date(0));
  });
});

it("a transaction spans namespaces, with their types", async () => {
  const [users, emails] = [clerk.json<{ email: string }>("account/"), clerk.json<number>("email/")];
  const register = (id: number) =>
    users
      .transaction()
      .put(`${id}`, { email: "a@b" })
      .read(`${id}`)
      .in(emails)
      .check("a@b", null)
      .put("a@b", id)
      .read("a@b")
      .commit();
  const first = await register(1);
  expect(first.ok && [first.reads[0]!.value.email, first.reads[1]!.value + 1]).toEqual(["a@b", 2]);
  expect((await register(2)).ok).toBe(false);
  expect(await users.count()).toBe(1);
  expect(() => users.transaction().in(cluster.clerk())).toThrow(/same Clerk/);
});

it.each([
  ["add", (ttlMs: number) => clerk.add("window/add", 1, { initialTtlMs: ttlMs })],
  [
    "update",
    (ttlMs: number) =>
      clerk.json<number>("").update("window/update", (n = 0) => n + 1, { initialTtlMs: ttlMs }),
  ],
])("%s with a TTL counts within a fixed window", async (_name, hit) => {
  const hourMs = 3_600_000;
  for (const expected of [1, 2, 1]) {
    expect(await hit(3 * hourMs)).toBe(expected);
    await cluster.advanceTime(2 * hourMs);
  }
});

it("update can delete", async () => {
  await clerk.put("doomed", "");
  await clerk.update("doomed", () => deleteKey);
  expect(await clerk.has("doomed")).toBe(false);
});

it("a lock that times out leaves the queue", async () => {
  const lock = await clerk.lock("busy");
  await expect(clerk.lock("busy", { timeoutMs: 100 })).rejects.toMatchObject({ code: "TIMEOUT" });
  await lock.release();
  await clerk.withLock("busy", () => {});
});

it("callbacks and codecs run in their caller's async context, and listeners in none", async () => {
  const user = new AsyncLocalStorage<string>();
  const names = ["ada", "bob", "eve"];
  const asEach = <T>(call: () => Promise<T>) =>
    Promise.all(names.map((each) => user.run(each, call)));
  const inListener = new Set();
  const other = cluster.clerk().on("connect", () => inListener.add(user.getStore()));
  const lists = other.json<string[]>("");
  await asEach(() => lists.update("names", (list = []) => [...list, user.getStore()!]));
  expect((await lists.get("names"))!.sort()).toEqual(names);
  expect(await asEach(() => other.withLock("names", () => user.getStore()))).toEqual(names);
  const readers = other.withCodec({ encode: () => "", decode: () => user.getStore() });
  expect(await asEach(() => readers.get("names"))).toEqual(names);
  expect([...inListener]).toEqual([undefined]);
  user.disable();
});

import { setTimeout as sleep } from "node:timers/promises";
import { expect, onTestFinished, test, vi } from "vitest";
import { z } from "zod";
import { liveMap, register } from "../../../clerk/recipes/index.js";
import { Wakeup } from "../../../clerk/recipes/task.js";
import { eventually } from "../../support/eventually.js";
import { collectErrors, connectFragile, startCluster } from "./support.js";

test("a map shows each transaction as a whole, and waits for any revision", async () => {
  const clerk = (await startCluster()).clerk();
  const accounts = clerk.json<number>("account/");
  await accounts.transaction().put("a", 100).put("b", 0).commit();
  const map = await liveMap(accounts);
  const seen: number[][] = [];
  map.onChange((changes) => seen.push([changes.length, map.get("a")! + map.get("b")!]));
  await Promise.all(
    Array.from({ length: 100 }, () => accounts.transaction().add("a", -1).add("b", 1).commit()),
  );
  await eventually("the changes", async () => map.get("a") === 0);
  expect(seen).toEqual(Array.from({ length: 100 }, () => [2, 100]));
  await map.waitFor((await clerk.put("elsewhere", "")).revision);
  await map.waitFor((await accounts.transaction().delete("a").commit()).revision);
  expect([...map]).toEqual([["b", 100]]);
  await expect(map.waitFor(1e9, { timeoutMs: 10 })).rejects.toMatchObject({ code: "TIMEOUT" });
  await map.stop();
  await expect(map.waitFor(1e9)).rejects.toMatchObject({ code: "CLOSED" });
});

test("waiting for a revision that changed other keys decodes nothing, and misses no change", async () => {
  const clerk = (await startCluster()).clerk();
  const decode = vi.fn<(bytes: Uint8Array) => string>((bytes) => Buffer.from(bytes).toString());
  const flags = clerk.namespace("flag/").withCodec({ encode: (text: string) => text, decode });
  await flags.transaction().put("a", "1").put("b", "1").commit();
  const map = await liveMap(flags);
  decode.mockClear();
  // Heartbeats are 5 s apart, so they can't end both waits.
  for (let round = 0; round < 2; round++) {
    const { revision } = await clerk.put("elsewhere", "");
    await map.waitFor(revision, { timeoutMs: 4_000 });
    expect([map.revision, map.isCurrent]).toEqual([revision, true]);
  }
  expect(decode).not.toHaveBeenCalled();
  await flags.put("a", "2");
  await map.waitFor((await clerk.put("elsewhere", "")).revision);
  expect(Object.fromEntries(map)).toEqual({ a: "2", b: "1" });
  expect(decode).toHaveBeenCalledOnce();
});

test("a revision wakes only the callers that wait for it", async () => {
  const clerk = (await startCluster()).clerk();
  const { revision } = await clerk.put("key", "");
  const map = await liveMap(clerk);
  const wait = vi.spyOn(Wakeup.prototype, "wait");
  onTestFinished(() => wait.mockRestore());
  const canceling = new AbortController();
  const canceled = map.waitFor(1e9, { signal: canceling.signal });
  const unlimited = map.waitFor(1e9, { timeoutMs: Infinity }).catch((error: unknown) => error);
  // Two callers per revision, and the latest revision first.
  const pairs = Array.from({ length: 50 }, (_, i) => revision + 50 - i).map((awaited) =>
    Promise.all([map.waitFor(awaited), map.waitFor(awaited)]),
  );
  for (const pair of pairs.toReversed()) await Promise.all([clerk.put("key", ""), pair]);
  canceling.abort();
  await expect(canceled).rejects.toMatchObject({ code: "CANCELLED" });
  await map.stop();
  expect(await unlimited).toMatchObject({ code: "CLOSED" });
  expect(wait.mock.calls.length).toBe(2 * pairs.length + 2);
});

test("a map keeps its contents during an outage, and then reports the differences", async () => {
  const cluster = await startCluster();
  const [fragile, clerk] = [await connectFragile(cluster), cluster.clerk()];
  const map = await liveMap(fragile.clerk);
  await clerk.transaction().put("same", "1").put("gone", "1").commit();
  await eventually("the keys", async () => map.size === 2 && map.isCurrent);
  const changed = new Promise((resolve) => void map.onChange(resolve));
  fragile.cut();
  await eventually("the outage", async () => !map.isCurrent);
  await clerk.delete("gone");
  await clerk.put("new", "2");
  expect(map.get("gone")).toBe("1");
  await expect(liveMap(fragile.clerk, { timeoutMs: 50 })).rejects.toMatchObject({
    name: "ClerkError",
  });
  fragile.heal();
  expect(await changed).toEqual([
    { key: "gone", previous: "1" },
    { key: "new", value: "2" },
  ]);
  expect(map.isCurrent).toBe(true);
});

test("invalid values and failing listeners are reported, and the map continues", async () => {
  const clerk = (await startCluster()).clerk();
  const { errors, onError } = collectErrors();
  await clerk.put("flag/a", "true");
  const map = await liveMap(clerk.json("flag/", z.boolean()), { onError });
  map.onChange(() => Promise.reject(new Error("a bug")));
  await clerk.put("flag/a", "7");
  await clerk.put("flag/b", "false");
  await eventually("the errors", async () => errors.length === 2);
  expect(Object.fromEntries(map)).toEqual({ a: true, b: false });
  expect(errors.join()).toMatch(/flag\/a.*a bug/s);
});

test("a registered key returns after a delete and after an outage, until it is stopped", async () => {
  const cluster = await startCluster();
  const [fragile, clerk] = [await connectFragile(cluster), cluster.clerk()];
  const task = await register(fragile.clerk, "me", "here", { onError() {} });
  expect(await clerk.delete("me")).toBe(true);
  await eventually("the key", () => clerk.has("me"));
  fragile.cut();
  await cluster.advanceTime(60_000);
  expect(await clerk.has("me")).toBe(false);
  fragile.heal();
  await eventually("the key", () => clerk.has("me"));
  await task.stop();
  expect(await clerk.has("me")).toBe(false);
});

test("the lease and the first write of a registration share one deadline", async () => {
  const clerk = (await startCluster()).clerk();
  await clerk.put("other", "opens the session");
  const timeoutMs = 300;
  const lease = clerk.lease.bind(clerk);
  vi.spyOn(clerk, "lease").mockImplementation(async (options) =>
    sleep(timeoutMs + 10, await lease(options)),
  );
  await expect(register(clerk, "me", "here", { timeoutMs })).rejects.toMatchObject({
    code: "TIMEOUT",
  });
  expect(await clerk.has("me")).toBe(false);
});

test("a binary key fails the first load, and is later reported once and skipped", async () => {
  const cluster = await startCluster();
  const [fragile, clerk] = [await connectFragile(cluster), cluster.clerk()];
  const { errors, onError } = collectErrors();
  const ids = clerk.namespace("id/");
  // Both binary keys decode to this valid one.
  await ids.put("\ufffd", "text");
  const map = await liveMap(fragile.clerk.namespace("id/"), { onError });
  const [first, second] = [Buffer.of(0xfe), Buffer.of(0xff)];
  await ids.transaction().put(first, "1").put(second, "2").commit();
  await map.waitFor((await ids.transaction().delete(first).commit()).revision);
  expect([...map]).toEqual([["\ufffd", "text"]]);
  // The map reloads after an outage.
  fragile.cut();
  await eventually("the outage", async () => !map.isCurrent);
  fragile.heal();
  await map.waitFor((await clerk.put("elsewhere", "")).revision);
  expect([...map]).toEqual([["\ufffd", "text"]]);
  expect(errors.filter((it) => it.includes('"\\xff" is not valid UTF-8'))).toHaveLength(1);
  await expect(liveMap(ids)).rejects.toMatchObject({
    code: "UNDECODABLE",
    message: expect.stringContaining("\\xff"),
  });
});

test("no reader can change a value, and the application's own objects stay writable", async () => {
  const clerk = (await startCluster()).clerk();
  const defaults = { seats: [1] };
  const schema = z.object({ features: z.array(z.string()) });
  const plans = clerk.json(
    "plan/",
    schema.transform((plan) => ({ ...plan, defaults })),
  );
  await clerk.put("plan/free", '{"features":["read"]}');
  const map = await liveMap(plans);
  const changed = new Promise((resolve) => void map.onChange(([it]) => resolve(it!.value)));
  await clerk.put("plan/paid", '{"features":["read"]}');
  expect(await changed).toBe(map.get("paid"));
  for (const plan of map.values()) {
    expect(() => plan.features.push("delete")).toThrow(TypeError);
    expect(() => (plan.defaults.seats = [])).toThrow(TypeError);
  }
  defaults.seats.push(2);
  expect(map.get("free")).toEqual({ features: ["read"], defaults: { seats: [1] } });
});

test("a frozen value keeps its shape at any depth, and shares other objects", async () => {
  const clerk = (await startCluster()).clerk();
  let reads = 0;
  const original = {
    date: new Date(),
    bytes: Buffer.of(1),
    bare: Object.create(null) as object,
    odd: JSON.parse('{"__proto__":{"admin":true}}') as object,
    deep: JSON.parse("[".repeat(50_000) + "]".repeat(50_000)) as unknown[],
    cycle: [] as unknown[],
    get reads() {
      return ++reads;
    },
  };
  original.cycle.push(original);
  await clerk.put("a", "");
  const map = await liveMap(clerk.withCodec({ encode: () => "", decode: () => original }));
  const value = map.get("a")!;
  expect(value.date).toBe(original.date);
  expect(value.bytes).toBe(original.bytes);
  expect(value.cycle[0] === value).toBe(true);
  expect(Object.getPrototypeOf(value.bare)).toBe(null);
  expect(JSON.stringify(value.odd)).toBe('{"__proto__":{"admin":true}}');
  expect([value.reads, value.reads]).toEqual([1, 2]);
  let innermost = value.deep;
  while (innermost.length > 0) innermost = innermost[0] as unknown[];
  expect(Object.isFrozen(innermost)).toBe(true);
});

test("a frozen value keeps its symbols and hidden properties, and an object that it holds twice", async () => {
  const clerk = (await startCluster()).clerk();
  const [tag, address] = [Symbol("tag"), { city: "Łódź" }];
  const original = { billing: address, shipping: [address], [tag]: [1] };
  Object.defineProperty(original, "hidden", { value: 1 });
  await clerk.put("a", "");
  const map = await liveMap(clerk.withCodec({ encode: () => "", decode: () => original }));
  const value = map.get("a")!;
  expect(value.shipping[0]).toBe(value.billing);
  expect([value[tag], Reflect.get(value, "hidden")]).toEqual([[1], 1]);
  expect(Object.keys(value)).toEqual(["billing", "shipping"]);
  const arrays = [value[tag], value.shipping, original.shipping];
  expect(arrays.map(Object.isFrozen)).toEqual([true, true, false]);
});

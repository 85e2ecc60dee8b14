import { Keyv } from "keyv";
import { Keyv as Keyv6 } from "keyv6";
import { expect, test, vi } from "vitest";
import { KeyvClerk } from "../../../clerk/adapters/keyv.js";
import { startCluster } from "../recipes/support.js";

async function createStore(): Promise<KeyvClerk> {
  return new KeyvClerk((await startCluster()).clerk());
}

function open(store: KeyvClerk, namespace: string): Keyv {
  return new Keyv({ store, namespace, throwOnErrors: true });
}

/** Without a listener for `error`, Keyv 6 throws. */
function open6(store: KeyvClerk, namespace?: string): Keyv6 {
  return new Keyv6(namespace === undefined ? { store } : { store, namespace });
}

const sharingError = "one KeyvClerk for each";

async function expectKeyedCallsToFail(cache: Keyv | Keyv6, key: string): Promise<void> {
  const calls = [
    () => (cache as Keyv).get(key),
    () => cache.set(key, 1),
    () => cache.has(key),
    () => cache.delete(key),
    () => cache.getMany([key]),
    () => cache.setMany([{ key, value: 1 }]),
    () => cache.hasMany([key]),
    () => cache.deleteMany([key]),
  ];
  for (const call of calls) await expect(call()).rejects.toThrow(sharingError);
}

test("clear fails if instances with different namespaces share the store", async () => {
  const store = await createStore();
  const caches = [open(store, "a"), open(store, "b")];
  for (const cache of caches) await cache.set("x", 1);
  for (const cache of caches) await expect(cache.clear()).rejects.toThrow("one KeyvClerk for each");
  for (const cache of caches) expect(await cache.get("x")).toBe(1);
});

test("so does iteration, except for the latest instance, which gets only its own entries", async () => {
  const store = await createStore();
  const [users, orders] = [open(store, "users"), open(store, "orders")];
  await orders.set("1", "tea");
  await users.set("orders", 1);
  await expect(users.iterator!(undefined).next()).rejects.toThrow(sharingError);
  const entries: unknown[] = [];
  for await (const entry of orders.iterator!(undefined)) entries.push(entry);
  expect(entries).toEqual([["1", "tea"]]);
});

test("Keyv 5 instances that share the store can't use a key that either may have sent", async () => {
  const [bare, nested] = [await createStore(), await createStore()];
  const caches = [open(bare, "users"), open(bare, "orders")];
  for (const cache of caches) cache.useKeyPrefix = false;
  for (const cache of caches) await expectKeyedCallsToFail(cache, "1");
  const [all, europe] = [open(nested, "u"), open(nested, "u:eu")];
  await expectKeyedCallsToFail(all, "eu:1");
  await expectKeyedCallsToFail(europe, "1");
  expect(await all.set("1", 1)).toBe(true);
});

test.each([
  ["a", "b"],
  [undefined, "b"],
  ["a", undefined],
])("every call fails if Keyv 6 shares the store between %s and %s", async (...namespaces) => {
  const store = await createStore();
  const first = open6(store, namespaces[0]);
  await first.clear();
  for (const cache of [first, open6(store, namespaces[1])]) {
    await expectKeyedCallsToFail(cache, "b:1");
    await expect(cache.clear()).rejects.toThrow(sharingError);
    await expect(cache.iterator().next()).rejects.toThrow(sharingError);
  }
});

test("so it does if only the earlier instance is Keyv 6", async () => {
  const store = await createStore();
  for (const cache of [open6(store, "a"), open(store, "b")])
    await expectKeyedCallsToFail(cache, "b:1");
});

test("Keyv 6 instances can share a namespace, and change it", async () => {
  const [named, configured] = [await createStore(), await createStore()];
  configured.namespace = "a";
  for (const [writer, reader] of [
    [open6(named, "a"), open6(named, "a")],
    [open6(configured), open6(configured)],
  ] as const) {
    await writer.set("x", 1);
    expect(await reader.get("x")).toBe(1);
    await reader.clear();
  }
  const cache = open6(await createStore(), "a");
  await cache.set("x", 1);
  cache.namespace = "b";
  expect(await cache.get("x")).toBeUndefined();
});

test("clear works after a change of namespace, with other listeners, and for instances that agree", async () => {
  const store = await createStore();
  for (let count = 0; count < 2; count++) {
    store.on("error", () => {});
    const cache = open(store, "initial");
    store.on("error", () => {});
    cache.namespace = "final";
    await cache.set("x", 1);
    await cache.clear();
    expect(await cache.get("x")).toBeUndefined();
  }
});

test("a failed get is reported once", async () => {
  const cluster = await startCluster();
  const [five, six] = [0, 1].map(() => new KeyvClerk(cluster.clerk(), { timeoutMs: 20 }));
  await cluster.stop(0);
  const onError = vi.fn<() => void>();
  const cache = new Keyv({ store: five }).on("error", onError);
  expect(await cache.get("x")).toBeUndefined();
  expect(onError.mock.calls).toMatchObject([[{ name: "ClerkError" }]]);
  cache.throwOnErrors = true;
  await expect(cache.get("x")).rejects.toMatchObject({ name: "ClerkError" });
  // Keyv 6 emits the rejection itself.
  const cache6 = open6(six!, "a");
  cache6.on("error", onError.mockClear());
  expect(await cache6.get("x")).toBeUndefined();
  expect(onError.mock.calls).toMatchObject([[{ name: "ClerkError" }]]);
});

test("deleteMany returns one result to Keyv 5, and one per key to Keyv 6", async () => {
  const [cache, store] = [open(await createStore(), "a"), await createStore()];
  await cache.set("x", 1);
  expect(await cache.deleteMany(["x", "missing"])).toBe(false);
  const cache6 = open6(store);
  await cache6.set("x", 1);
  expect(await cache6.deleteMany(["x", "missing"])).toEqual([true, false]);
});

/** Wraps a single-key method, and records the largest number of its calls that were pending at once. */
function trackPending(store: KeyvClerk, name: "set" | "has" | "delete"): { peak: number } {
  const method = store[name].bind(store);
  const calls = { pending: 0, peak: 0 };
  store[name] = (key: string, value: string = "") => {
    calls.peak = Math.max(calls.peak, ++calls.pending);
    return method(key, value).finally(() => calls.pending--);
  };
  return calls;
}

test("the batch methods work in chunks, and return their results in order", async () => {
  const store = await createStore();
  open6(store);
  const calls = (["set", "has", "delete"] as const).map((name) => trackPending(store, name));
  const keys = Array.from({ length: 1_600 }, (_, index) => String(index));
  const exists = keys.map((_, index) => index % 3 > 0);
  const entries = keys.filter((_, index) => exists[index]).map((key) => ({ key, value: key }));
  expect(await store.setMany(entries)).toEqual(entries.map(() => true));
  expect(await store.hasMany(keys)).toEqual(exists);
  expect(await store.deleteMany(keys)).toEqual(exists);
  expect(calls.map(({ peak }) => peak)).toEqual([1_000, 1_000, 1_000]);
});

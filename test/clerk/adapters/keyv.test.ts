import { Keyv } from "keyv";
import { expect, test, vi } from "vitest";
import { KeyvClerk } from "../../../clerk/adapters/keyv.js";
import { startCluster } from "../recipes/support.js";

async function createStore(): Promise<KeyvClerk> {
  return new KeyvClerk((await startCluster()).clerk());
}

function open(store: KeyvClerk, namespace: string): Keyv {
  return new Keyv({ store, namespace, throwOnErrors: true });
}

/** Accesses the store as the constructor of Keyv 6 does. Keyv 5's conformance suite rules out installing that version. */
function attachKeyv6(store: KeyvClerk, namespace?: string, onError = () => {}): void {
  expect(store.capabilities).toBeUndefined();
  store.on("error", onError);
  if (namespace !== undefined) store.namespace = namespace;
}

test("clear fails if instances with different namespaces share the store", async () => {
  const store = await createStore();
  const caches = [open(store, "a"), open(store, "b")];
  for (const cache of caches) await cache.set("x", 1);
  for (const cache of caches) await expect(cache.clear()).rejects.toThrow("one KeyvClerk for each");
  for (const cache of caches) expect(await cache.get("x")).toBe(1);
});

test.each(["a", undefined])(
  "so it does with Keyv 6, and the namespaces %s and b",
  async (first) => {
    const store = await createStore();
    attachKeyv6(store, first);
    await store.clear();
    attachKeyv6(store, "b");
    await expect(store.clear()).rejects.toThrow("one KeyvClerk for each");
  },
);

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
  attachKeyv6(six!, "a", onError.mockClear());
  await expect(six!.get("x")).rejects.toMatchObject({ name: "ClerkError" });
  expect(onError).not.toHaveBeenCalled();
});

test("deleteMany returns one result to Keyv 5, and one per key to Keyv 6", async () => {
  const [cache, store] = [open(await createStore(), "a"), await createStore()];
  await cache.set("x", 1);
  expect(await cache.deleteMany(["x", "missing"])).toBe(false);
  attachKeyv6(store);
  await store.set("x", "1");
  expect(await store.deleteMany(["x", "missing"])).toEqual([true, false]);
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
  attachKeyv6(store);
  const calls = (["set", "has", "delete"] as const).map((name) => trackPending(store, name));
  const keys = Array.from({ length: 1_600 }, (_, index) => String(index));
  const exists = keys.map((_, index) => index % 3 > 0);
  const entries = keys.filter((_, index) => exists[index]).map((key) => ({ key, value: key }));
  expect(await store.setMany(entries)).toEqual(entries.map(() => true));
  expect(await store.hasMany(keys)).toEqual(exists);
  expect(await store.deleteMany(keys)).toEqual(exists);
  expect(calls.map(({ peak }) => peak)).toEqual([1_000, 1_000, 1_000]);
});

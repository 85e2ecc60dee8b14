import keyvTestSuite, { keyvIteratorTests } from "@keyv/test-suite";
import { Keyv } from "keyv";
import * as vitest from "vitest";
import { KeyvClerk } from "../../../clerk/adapters/keyv.js";
import { startTestCluster, type TestCluster } from "../../../embed/testing/index.js";
import { putMany } from "./support.js";

const { afterAll, beforeAll, describe, expect, test } = vitest;

let cluster: TestCluster;
beforeAll(async () => (cluster = await startTestCluster({ nodes: 1 })));
afterAll(() => cluster.close());

function store(): KeyvClerk {
  return new KeyvClerk(cluster.clerk());
}

describe("Keyv's store compliance suite", () => {
  keyvTestSuite(vitest, Keyv, store);
  keyvIteratorTests(vitest, Keyv, store);
});

describe("KeyvClerk", () => {
  test("clear deletes the keys of the namespace, and no other data of the cluster", async () => {
    const clerk = cluster.clerk();
    await clerk.put("user", "Ada");
    const [cache, other] = ["a", "b"].map((namespace) => new Keyv({ store: store(), namespace }));
    await cache!.set("x", 1);
    await other!.set("x", 2);
    await cache!.clear();
    expect([await cache!.get("x"), await other!.get("x")]).toEqual([undefined, 2]);
    expect(await clerk.get("user")).toBe("Ada");
  });

  test.each([true, false])(
    "clear and iterator cover one namespace, with useKeyPrefix: %s",
    async (useKeyPrefix) => {
      const clerk = cluster.clerk();
      const prefix = `own-${useKeyPrefix}/`;
      const caches = [undefined, "u", "u:eu", "u/eu", "u%2Feu"].map(
        (namespace) =>
          new Keyv({ store: new KeyvClerk(clerk, { prefix }), namespace, useKeyPrefix } as object),
      );
      for (const [i, cache] of caches.entries()) await cache.set("eu:x", i);
      for (const [i, cache] of caches.entries()) {
        const values: unknown[] = [];
        for await (const [, value] of cache.iterator!(undefined)) values.push(value);
        expect(values).toEqual([i]);
        await cache.clear();
        expect(await cache.get("eu:x")).toBeUndefined();
        expect(await clerk.count({ prefix })).toBe(caches.length - i - 1);
      }
    },
  );

  test("clear deletes more keys than fit into a transaction", async () => {
    const cache = new Keyv({ store: store(), namespace: "large" });
    await putMany(cluster.clerk(), "keyv/large/", 10_001);
    await cluster.clerk().put("keyv/large0", "another namespace");
    await cache.clear();
    expect(await cluster.clerk().count({ prefix: "keyv/large/" })).toBe(0);
    expect(await cluster.clerk().has("keyv/large0")).toBe(true);
  });

  test("the cluster deletes expired keys automatically", async () => {
    const cache = new Keyv({ store: store(), namespace: "short" });
    await cache.set("x", 1, 60_000.5);
    const entry = await cluster.clerk().getEntry("keyv/short/short:x");
    expect(entry?.ttlMs).toBeGreaterThan(0);
    expect(entry?.ttlMs).toBeLessThanOrEqual(60_001);
  });

  test("can be passed to Keyv as its only argument", async () => {
    const cache = new Keyv(store());
    await cache.set("alone", 1);
    expect(await cache.getMany(["alone", "none"])).toEqual([1, undefined]);
  });

  test("rejects unserialized values", async () => {
    const cache = new Keyv({ store: store(), throwOnErrors: true });
    cache.serialize = undefined;
    cache.on("error", () => {});
    await expect(cache.set("x", 1)).rejects.toThrow("stores only strings");
  });
});

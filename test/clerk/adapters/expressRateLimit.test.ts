import { createServer } from "node:http";
import express from "express";
import { rateLimit } from "express-rate-limit";
import { expect, onTestFinished, test } from "vitest";
import { RateLimitStore } from "../../../clerk/adapters/expressRateLimit.js";
import { listenOnLoopback } from "../../support/listen.js";
import { startCluster } from "../recipes/support.js";

const windowMs = 3_600_000;

test("servers enforce one exact limit, with one write per request, and a window that does not slide", async () => {
  const cluster = await startCluster();
  const ports = await Promise.all(
    [1, 2, 3].map(() => {
      const limiter = rateLimit({
        windowMs,
        limit: 10,
        store: new RateLimitStore(cluster.clerk(), { prefix: "rate-limit/" }),
      });
      const server = createServer(express().use(limiter, (_, response) => void response.end()));
      onTestFinished(() => void server.close());
      return listenOnLoopback(server);
    }),
  );
  const send = (count: number) =>
    Promise.all(
      Array.from({ length: count }, (_, at) => fetch(`http://127.0.0.1:${ports[at % 3]}`)),
    );
  expect((await send(30)).filter(({ ok }) => ok)).toHaveLength(10);
  expect(await cluster.clerk().list().toArray()).toMatchObject([{ version: 30 }]);
  await cluster.advanceTime(windowMs / 2);
  const [limited] = await send(1);
  expect(limited!.status).toBe(429);
  expect(Number(limited!.headers.get("retry-after"))).toBeLessThan(1_900);
  await cluster.advanceTime(windowMs / 2);
  expect((await send(12)).filter(({ ok }) => ok)).toHaveLength(10);
});

test("a decrement neither creates a counter nor takes it below 0", async () => {
  const store = new RateLimitStore((await startCluster()).clerk(), { prefix: "rate-limit/" });
  store.init({ windowMs });
  await store.decrement("ada");
  expect(await store.get("ada")).toBeUndefined();
  await store.increment("ada");
  await Promise.all([store.decrement("ada"), store.decrement("ada")]);
  expect(await store.get("ada")).toMatchObject({ totalHits: 0 });
  await store.resetKey("ada");
  expect(await store.get("ada")).toBeUndefined();
});

test.each(["3600000", 3_599_999.5])("a windowMs of %j is used", async (asked) => {
  const clerk = (await startCluster()).clerk();
  const store = new RateLimitStore(clerk, { prefix: "rate-limit/" });
  rateLimit({ windowMs: asked as number, store });
  await store.increment("ada");
  expect((await clerk.getEntry("rate-limit/ada"))!.ttlMs).toBeGreaterThan(windowMs / 2);
});

test.each([["1h"], [""], [0], [NaN], [Infinity], [null], [true], [windowMs, 1_000]])(
  "every request fails if the store can't count in the window %s",
  async (...windows) => {
    const clerk = (await startCluster()).clerk();
    const store = new RateLimitStore(clerk, { prefix: "rate-limit/" });
    const logger = { error() {}, warn() {} };
    for (const asked of windows) rateLimit({ windowMs: asked as number, store, logger });
    for (const client of ["ada", "grace"])
      await expect(store.increment(client)).rejects.toThrow("windowMs");
    expect(await clerk.count()).toBe(0);
  },
);

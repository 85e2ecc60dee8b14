import { setTimeout as sleep } from "node:timers/promises";
import { inspect, promisify } from "node:util";
import type { SessionData } from "express-session";
import { expect, onTestFinished, test, vi } from "vitest";
import { RateLimitStore } from "../../../clerk/adapters/expressRateLimit.js";
import { ClerkStore } from "../../../clerk/adapters/expressSession.js";
import { KeyvClerk } from "../../../clerk/adapters/keyv.js";
import { Namespace } from "../../../clerk/namespace.js";
import { startCluster } from "../recipes/support.js";

const session = { cookie: {} } as SessionData;

test("every operation of every adapter gives up during an outage", async () => {
  const cluster = await startCluster();
  const clerk = cluster.clerk({ timeoutMs: Infinity });
  await cluster.stop(0);
  const options = { prefix: "a/", timeoutMs: 20 };
  const limiter = new RateLimitStore(clerk, options);
  const cache = new KeyvClerk(clerk, options);
  const store = new ClerkStore(clerk, options);
  const expired = { cookie: { expires: new Date(1), originalMaxAge: 1 } } as SessionData;
  const ended = { cookie: { expires: new Date(1), originalMaxAge: -1 } } as SessionData;
  const results = await Promise.allSettled([
    ...(["get", "increment", "decrement", "resetKey", "resetAll"] as const).map((it) =>
      limiter[it]("a"),
    ),
    ...(["get", "set", "has", "delete", "clear"] as const).map((it) => cache[it]("a", "1")),
    ...(["getMany", "hasMany", "deleteMany"] as const).map((it) => cache[it](["a", "b"])),
    cache.setMany([{ key: "a", value: "1" }]),
    cache.iterator().next(),
    ...(["clear", "length", "all"] as const).map((it) => promisify(store[it].bind(store))()),
    ...(["get", "destroy"] as const).map((it) => promisify(store[it].bind(store))("a")),
    ...[session, expired].map((it) => promisify(store.set.bind(store))("a", it)),
    ...[session, ended].map((it) => promisify(store.touch.bind(store))("a", it)),
  ]);
  const code = expect.stringMatching(/TIMEOUT|UNREACHABLE/);
  for (const result of results) expect(result).toMatchObject({ reason: { code } });
});

test("the session store's errors contain no session ID", async () => {
  const cluster = await startCluster();
  const [clerk, id] = [cluster.clerk(), 'SECRET "SECRET" ü SECRET'];
  await clerk.put(`session/${id}`, "{");
  const patient = new ClerkStore(clerk, { timeoutMs: Infinity });
  const errors = [
    await new Promise((done) => patient.get(id, done)),
    await new Promise((done) => patient.set(id, { ...session, big: 1n } as never, done)),
  ];
  await cluster.stop(0);
  const store = new ClerkStore(clerk, { timeoutMs: 20 });
  for (const name of ["get", "destroy"] as const)
    errors.push(await new Promise((done) => store[name](id, done)));
  for (const name of ["set", "touch"] as const)
    errors.push(await new Promise((done) => store[name](id, session, done)));
  for (const error of errors) {
    expect(error).toMatchObject({
      name: "ClerkError",
      message: expect.stringContaining("<session>"),
    });
    expect(inspect(error, { depth: null })).not.toContain("SECRET");
  }
});

function spyOnReads() {
  const spy = vi.spyOn(Namespace.prototype, "getEntry");
  onTestFinished(() => spy.mockRestore());
  return spy;
}

test("the timeout defaults to 4 s, and must be positive", async () => {
  const clerk = (await startCluster()).clerk();
  const reads = spyOnReads();
  await new RateLimitStore(clerk, { prefix: "rate-limit/" }).get("a");
  expect(reads).toHaveBeenCalledWith("a", { timeoutMs: 4_000 });
  for (const Adapter of [RateLimitStore, ClerkStore, KeyvClerk])
    expect(() => new Adapter(clerk, { prefix: "a/", timeoutMs: 0 })).toThrow("timeoutMs");
});

test("the read and the write of a session's touch share one deadline", async () => {
  const clerk = (await startCluster()).clerk();
  await clerk.put("session/a", "{}");
  spyOnReads().mockImplementationOnce(async function (this: Namespace, key) {
    return sleep(210, await this.getEntry(key));
  });
  const store = new ClerkStore(clerk, { timeoutMs: 200 });
  await expect(promisify(store.touch.bind(store))("a", session)).rejects.toMatchObject({
    code: "TIMEOUT",
  });
});

test("long rate-limit keys take little space, and stay distinct", async () => {
  const clerk = (await startCluster()).clerk();
  const limiter = new RateLimitStore(clerk, { prefix: "rate-limit/" });
  const [first, second] = ["1".padStart(15_000), "2".padStart(15_000)];
  for (const client of [first, first, first, second]) await limiter.increment(client);
  await limiter.decrement(first);
  await limiter.resetKey(second);
  expect(await limiter.get(first)).toMatchObject({ totalHits: 2 });
  expect((await clerk.list().toArray()).map(({ key }) => key.length < 100)).toEqual([true]);
});

test("the limiter counts any input under a bounded key of its own", async () => {
  const clerk = (await startCluster()).clerk();
  const limiter = new RateLimitStore(clerk, { prefix: "rate-limit/" });
  const long = "x".repeat(9_000);
  await limiter.increment(long);
  const hash = (await clerk.list().toArray())[0]!.key.slice(limiter.prefix.length);
  const strings = [hash, "", "\ud800", "\ud801", "\ufffd", `${long}\ud800`, `${long}\ud801`];
  for (const client of [...strings, 1, 2n, undefined, null, [long, long], { toString: long }])
    for (const totalHits of [1, 2])
      expect(await limiter.increment(client as string)).toMatchObject({ totalHits });
  for await (const { key } of clerk.list()) expect(key.length).toBeLessThan(100);
});

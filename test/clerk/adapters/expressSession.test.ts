import { createServer, ServerResponse, type Server } from "node:http";
import { promisify } from "node:util";
import session, { Cookie, type SessionData } from "express-session";
import { afterAll, beforeAll, describe, expect, test, vi } from "vitest";
import { ClerkStore } from "../../../clerk/adapters/expressSession.js";
import { getInternals } from "../../../clerk/clerk.js";
import { startTestCluster, type TestCluster } from "../../../embed/testing/index.js";
import { eventually } from "../../support/eventually.js";
import { listenOnLoopback } from "../../support/listen.js";
import { putMany } from "./support.js";

declare module "express-session" {
  interface SessionData {
    user?: string;
  }
}

let cluster: TestCluster;
beforeAll(async () => (cluster = await startTestCluster({ nodes: 1 })));
afterAll(() => cluster.close());

const hourMs = 3_600_000;

function dataOf(user: string, cookie: Partial<Cookie> = {}): SessionData {
  return { cookie: Object.assign(new Cookie(), { originalMaxAge: null }, cookie), user };
}

/** Returns the promisified methods of a store. */
function storeOf(prefix: string): Record<string, (...values: unknown[]) => Promise<unknown>> {
  const store = new ClerkStore(cluster.clerk(), { prefix, ttlMs: hourMs });
  const names = ["get", "set", "touch", "destroy", "clear", "length", "all"] as const;
  return Object.fromEntries(
    names.map((name) => [
      name,
      promisify(store[name] as (...values: unknown[]) => void).bind(store),
    ]),
  );
}

function ttlOf(key: string): Promise<number | undefined> {
  return cluster
    .clerk()
    .getEntry(key)
    .then((entry) => entry?.ttlMs);
}

test("set, get, destroy, all, length and clear follow the express-session store contract", async () => {
  const store = storeOf("plain/");
  expect(await store.get!("a")).toBe(null);
  await store.set!("a", dataOf("Ada"));
  await store.set!("b", dataOf("Barbara"));
  expect(await store.get!("a")).toMatchObject({ user: "Ada" });
  expect(await store.length!()).toBe(2);
  expect(Object.keys((await store.all!()) as object)).toEqual(["a", "b"]);
  await store.destroy!("a");
  expect(await store.get!("a")).toBe(null);
  await cluster.clerk().put("other", "1");
  await store.clear!();
  expect(await store.length!()).toBe(0);
  expect(await cluster.clerk().get("other")).toBe("1");
});

test("clear deletes more sessions than fit into a transaction", async () => {
  const store = storeOf("many/");
  await putMany(cluster.clerk(), "many/", 10_001);
  await store.clear!();
  expect(await store.length!()).toBe(0);
});

test("a session expires with its cookie, or after ttlMs if the cookie has no expiry", async () => {
  const store = storeOf("ttl/");
  await store.set!("a", dataOf("Ada"));
  expect(await ttlOf("ttl/a")).toBeGreaterThan(hourMs / 2);
  const expires = new Date(Date.now() + 10 * hourMs);
  await store.set!("a", dataOf("Ada", { expires }));
  expect(await ttlOf("ttl/a")).toBeGreaterThan(5 * hourMs);
  await store.set!("a", dataOf("Ada", { expires: new Date(0) }));
  expect(await store.get!("a")).toBe(null);
});

test("touch extends a session, preserves concurrent writes, and does not resurrect a deleted session", async () => {
  const store = storeOf("touch/");
  await store.set!("a", dataOf("Ada"));
  const expires = new Date(Date.now() + 10 * hourMs);
  await store.touch!("a", dataOf("what this server read before", { expires }));
  expect(await store.get!("a")).toMatchObject({ user: "Ada" });
  expect(await ttlOf("touch/a")).toBeGreaterThan(5 * hourMs);
  await store.touch!("gone", dataOf("Ada"));
  expect(await store.get!("gone")).toBe(null);
});

/** Creates a session whose cookie has a one-hour `maxAge` and expires in `leftMs`. */
function rolling(user: string, leftMs: number): object {
  return {
    user,
    cookie: { originalMaxAge: hourMs, expires: new Date(Date.now() + leftMs).toISOString() },
  };
}

test("touch stores the renewed cookie, so that a later save does not expire the session", async () => {
  const store = storeOf("rolling/");
  await store.set!("a", rolling("Ada", hourMs / 10));
  const renewed = rolling("Ada", hourMs);
  await Promise.all([store.touch!("a", renewed), store.touch!("a", renewed)]);
  const loaded = await store.get!("a");
  expect(loaded).toEqual(renewed);
  await store.set!("a", loaded);
  expect(await ttlOf("rolling/a")).toBeGreaterThan(hourMs / 2);
});

test("a request that outlives its cookie saves a concurrently renewed session, but not an expired one", async () => {
  const store = storeOf("slow/");
  const renewed = rolling("Ada", hourMs);
  await store.set!("a", renewed);
  for (const id of ["a", "gone"]) await store.set!(id, rolling("Grace", -1));
  expect(await store.all!()).toEqual({ a: { ...renewed, user: "Grace" } });
  expect(await ttlOf("slow/a")).toBeGreaterThan(hourMs / 2);
  expect(await store.length!()).toBe(1);
});

test("expired and malformed sessions are not served", async () => {
  const store = storeOf("odd/");
  await store.set!("a", dataOf("Ada"));
  await cluster.clerk().put("odd/expired", JSON.stringify(rolling("Grace", -1)));
  await cluster.clerk().put("odd/malformed", "{");
  expect(await store.get!("expired")).toBe(null);
  await expect(store.get!("malformed")).rejects.toThrow("failed to decode value: key <session>");
  expect(Object.keys((await store.all!()) as object)).toEqual(["a"]);
});

test("sessions can be regenerated and destroyed by requests", async () => {
  const store = new ClerkStore(cluster.clerk(), { prefix: "web/" });
  const sessions = session({ store, secret: "s", resave: false, saveUninitialized: false });
  const server = createServer((request, response) =>
    sessions(request as never, response as never, () => {
      const visit = request as unknown as { session: session.Session & SessionData };
      const answer = (): void => void response.end(visit.session?.user);
      const logIn = (): void => {
        visit.session.user = "Ada";
        answer();
      };
      if (request.url === "/login") visit.session.regenerate(logIn);
      else if (request.url === "/logout") visit.session.destroy(answer);
      else answer();
    }),
  );
  const url = await listen(server);
  const login = await fetch(`${url}/login`);
  // The response body completes only after the session is saved.
  expect(await login.text()).toBe("Ada");
  const cookie = login.headers.get("set-cookie")!.split(";")[0]!;
  const visit = async (path: string): Promise<string> =>
    (await fetch(`${url}${path}`, { headers: { cookie } })).text();
  expect(await visit("/")).toBe("Ada");
  await visit("/logout");
  await eventually("the session is deleted", async () => (await visit("/")) === "");
  server.close();
});

async function listen(server: Server): Promise<string> {
  return `http://127.0.0.1:${await listenOnLoopback(server)}`;
}

test.each([
  ["skips a small extension", hourMs, 30_000, {}, 1],
  ["ignores the drift of originalMaxAge", hourMs, 30_000, { originalMaxAge: hourMs - 2 }, 1],
  ["writes an extension of over 1%", hourMs, 40_000, {}, 2],
  ["writes an extension of a minute", 24 * hourMs, 60_000, {}, 2],
  ["writes an earlier expiry", hourMs, -1, {}, 2],
  ["writes a new maxAge", hourMs, 5_000, { originalMaxAge: hourMs + 5_000 }, 2],
  ["writes a new attribute", hourMs, 0, { secure: true }, 2],
  ["writes the removal of the expiry", hourMs, 0, { expires: null }, 2],
])("touch %s", async (id, originalMaxAge, extensionMs, change, version) => {
  const store = storeOf("skip/");
  const endMs = Date.now() + originalMaxAge;
  await store.set!(id, { cookie: { originalMaxAge, expires: new Date(endMs) } });
  await store.touch!(id, {
    cookie: { originalMaxAge, expires: new Date(endMs + extensionMs), ...change },
  });
  expect(await cluster.clerk().getEntry(`skip/${id}`)).toMatchObject({ version });
});

test.each([
  [hourMs - 1_000, 1],
  [hourMs - 40_000, 2],
  [2 * hourMs, 2],
  [undefined, 2],
])("without an expiry, touch compares the key's remaining TTL of %s ms", async (ttlMs, version) => {
  const sessions = cluster.clerk().json("left/");
  await sessions.put(`${ttlMs}`, dataOf("Ada"), { ttlMs });
  await storeOf("left/").touch!(`${ttlMs}`, dataOf("Ada"));
  expect(await sessions.getEntry(`${ttlMs}`)).toMatchObject({ version });
});

test("all survives a compaction between its pages", async () => {
  const [clerk, writer] = [cluster.clerk(), cluster.clerk()];
  const large = dataOf("x".repeat(200_000));
  for (let id = 0; id < 30; id++) await writer.json("paged/").put(`${id}`, large);
  const { calls } = getInternals(clerk);
  const read = calls.read.bind(calls);
  const reads = vi.spyOn(calls, "read").mockImplementationOnce(async (...request) => {
    const reply = await read(...request);
    for (const value of "ab") await writer.put("other", value);
    await writer.setRetention({ maxBytes: 1 });
    return reply;
  });
  const store = new ClerkStore(clerk, { prefix: "paged/", timeoutMs: Infinity });
  expect(Object.keys((await promisify(store.all.bind(store))())!)).toHaveLength(30);
  expect(reads.mock.settledResults[1]).toMatchObject({ value: { code: "COMPACTED" } });
});

/** Saves a session, and returns the calls of a request that uses it. `count` returns the reads and writes since then. */
async function startVisit(cookie: Partial<Cookie>) {
  const clerk = cluster.clerk();
  const store = new ClerkStore(clerk, { prefix: "once/", timeoutMs: Infinity });
  await promisify(store.set.bind(store))("a", dataOf("Ada", cookie));
  const { calls } = getInternals(clerk);
  const spies = [vi.spyOn(calls, "read"), vi.spyOn(calls, "write")];
  const touch = (data: SessionData) => promisify(store.touch.bind(store))("a", data);
  return {
    save: (data: SessionData, id = "a") => promisify(store.set.bind(store))(id, data),
    sessions: cluster.clerk().json<SessionData>("once/"),
    count: () => spies.map(({ mock }) => mock.calls.length),
    load: async () => (await promisify(store.load.bind(store))("a"))!,
    touch,
    renew: (data: SessionData) => {
      data.cookie.maxAge = 2 * hourMs;
      return touch(data);
    },
  };
}

describe.each([{}, { maxAge: hourMs }])("a request with the cookie %j", (cookie) => {
  test("reads its session once, and renews it with one write of the stored data", async () => {
    const { sessions, count, load, touch, renew } = await startVisit(cookie);
    const loaded = await load();
    await touch(loaded);
    expect(count()).toEqual([1, 0]);
    loaded.user = "not saved";
    await renew(loaded);
    expect(count()).toEqual([1, 1]);
    expect(await sessions.get("a")).toMatchObject({
      user: "Ada",
      cookie: { expires: loaded.cookie.expires!.toISOString() },
    });
  });

  test("does not revive a session that was destroyed after it was loaded", async () => {
    const { sessions, load, renew } = await startVisit(cookie);
    const loaded = await load();
    await sessions.delete("a");
    await renew(loaded);
    expect(await sessions.has("a")).toBe(false);
  });

  test("saves its changes with one write, but not after a logout", async () => {
    const { sessions, count, load, save } = await startVisit(cookie);
    const loaded = await load();
    await save(Object.assign(loaded, { user: "Grace" }));
    expect(count()).toEqual([1, 1]);
    expect(await sessions.get("a")).toMatchObject({ user: "Grace" });
    await sessions.delete("a");
    await save(loaded);
    expect(await sessions.has("a")).toBe(false);
    await save(loaded, "copy");
    expect(await sessions.delete("copy")).toBe(true);
  });

  test("renews a newer session without overwriting its data", async () => {
    const { sessions, count, load, renew } = await startVisit(cookie);
    const loaded = await load();
    await sessions.put("a", dataOf("Grace", cookie), { ttlMs: hourMs });
    await renew(loaded);
    expect(await sessions.get("a")).toMatchObject({ user: "Grace" });
    expect(await ttlOf("once/a")).toBeGreaterThan(hourMs);
    expect(count()).toEqual([1, 2]);
  });

  test("stores nothing if an overlapping request has renewed the session", async () => {
    const { sessions, load, renew } = await startVisit(cookie);
    const { version } = (await sessions.getEntry("a"))!;
    await Promise.all([await load(), await load(), await load()].map(renew));
    expect(await sessions.getEntry("a")).toMatchObject({ version: version + 1 });
  });
});

/** Returns the session that the middleware creates for a visitor without a cookie. */
function createSession(store: ClerkStore): Promise<session.Session & SessionData> {
  const middleware = session({ store, secret: "s", resave: false, saveUninitialized: false });
  const request = { url: "/", headers: {} } as Parameters<typeof middleware>[0];
  return new Promise((resolve) =>
    middleware(request, new ServerResponse(request) as never, () => resolve(request.session)),
  );
}

test("a new session is not saved again after a logout, even if its first save is in flight", async () => {
  const clerk = cluster.clerk();
  const created = await createSession(new ClerkStore(clerk, { prefix: "new/" }));
  const [save, key] = [promisify(created.save.bind(created)), `new/${created.id}`];
  const [, existed] = await Promise.all([save(), clerk.delete(key), save()]);
  await save();
  expect([existed, await clerk.has(key)]).toEqual([true, false]);
});

test("a new session is saved after its first save has failed", async () => {
  const clerk = cluster.clerk();
  const created = await createSession(new ClerkStore(clerk, { prefix: "new/" }));
  const save = promisify(created.save.bind(created));
  created.user = 1n as never;
  await expect(save()).rejects.toThrow("BigInt");
  created.user = "Ada";
  await save();
  expect(await clerk.json("new/").get(created.id)).toMatchObject({ user: "Ada" });
});

test("an object that belongs to no request can be stored again after destroy", async () => {
  const [store, data] = [storeOf("again/"), dataOf("Ada")];
  await store.set!("a", data);
  await store.destroy!("a");
  await store.set!("a", data);
  expect(await store.get!("a")).toMatchObject({ user: "Ada" });
});

describe.each(["touch", "save"] as const)("a slow response's %s", (method) => {
  test.each([
    [-1, hourMs],
    [hourMs / 10, hourMs],
    [hourMs / 10, 2 * hourMs],
  ])("with %i ms left does not shorten a renewal for %i ms", async (leftMs, maxAge) => {
    const { sessions, load, count, [method]: store } = await startVisit({ maxAge: hourMs });
    const [slow, renewed] = [await load(), dataOf("Ada", { maxAge })];
    await sessions.put("a", renewed, { ttlMs: maxAge });
    Object.assign(slow.cookie, { maxAge: leftMs, originalMaxAge: hourMs });
    await store(Object.assign(slow, { user: "Grace" }));
    expect(count()[1]).toBeLessThanOrEqual(2);
    expect(await ttlOf("once/a")).toBeGreaterThan(maxAge / 2);
    const { expires, originalMaxAge } = renewed.cookie;
    expect(await sessions.get("a")).toMatchObject({
      user: method === "save" ? "Grace" : "Ada",
      cookie: { expires: expires!.toISOString(), originalMaxAge },
    });
  });

  test("can shorten or end a session that another request has renewed", async () => {
    const { sessions, load, [method]: store } = await startVisit({ maxAge: hourMs });
    const loaded = await load();
    await sessions.put("a", dataOf("Ada", { maxAge: hourMs }), { ttlMs: hourMs });
    loaded.cookie.maxAge = hourMs / 10;
    await store(loaded);
    expect(await ttlOf("once/a")).toBeLessThan(hourMs / 2);
    loaded.cookie.maxAge = 0;
    await store(loaded);
    expect(await sessions.has("a")).toBe(false);
  });
});

test("a request can take back an extension that it has saved", async () => {
  const { load, save } = await startVisit({ maxAge: hourMs });
  const loaded = await load();
  for (const maxAge of [10 * hourMs, hourMs]) {
    loaded.cookie.maxAge = maxAge;
    await save(loaded);
  }
  expect(await ttlOf("once/a")).toBeLessThan(2 * hourMs);
});

test("a slow response does not shorten a renewal of the session that it has created", async () => {
  const clerk = cluster.clerk();
  const created = await createSession(new ClerkStore(clerk, { prefix: "new/" }));
  const [save, key] = [promisify(created.save.bind(created)), `new/${created.id}`];
  Object.assign(created.cookie, { maxAge: hourMs / 10, originalMaxAge: hourMs });
  await save();
  await clerk.json("").put(key, rolling("Ada", hourMs), { ttlMs: hourMs });
  await save();
  expect(await ttlOf(key)).toBeGreaterThan(hourMs / 2);
});

test("a retried save stores the data that it was given, in the order of the calls", async () => {
  const { sessions, load, save } = await startVisit({ maxAge: hourMs });
  const loaded = await load();
  await sessions.put("a", dataOf("Ada", { maxAge: hourMs }), { ttlMs: hourMs });
  const first = save(Object.assign(loaded, { user: "first" }));
  loaded.cookie.maxAge = hourMs / 10;
  const second = save(Object.assign(loaded, { user: "second" }));
  loaded.user = "not saved";
  await Promise.all([first, second]);
  expect(await sessions.get("a")).toMatchObject({ user: "second" });
});

test("no number fails a save or a renewal", async () => {
  const [store, clerk] = [storeOf("numbers/"), cluster.clerk()];
  const numbers = { nan: NaN, far: Infinity };
  for (const leftMs of [hourMs, -1]) {
    const stored = JSON.stringify(rolling("Ada", hourMs / 2));
    await clerk.put("numbers/a", stored.replace("{", '{"big":1234567890123456789,'));
    const loaded = (await store.get!("a")) as object;
    await store.set!("a", { ...loaded, ...numbers, ...rolling("Grace", leftMs) });
    expect(await store.get!("a")).toMatchObject({ user: "Grace", nan: null, far: null });
  }
  const stored = JSON.stringify(rolling("Ada", hourMs / 10));
  await clerk.put("numbers/a", stored.replace("{", '{"big":1234567890123456789,"far":1e999,'));
  await store.touch!("a", rolling("Ada", hourMs));
  expect(await ttlOf("numbers/a")).toBeGreaterThan(hourMs / 2);
});

test("a session that contains an Error is saved", async () => {
  const store = storeOf("flash/");
  await store.set!("a", { ...dataOf("Ada"), failures: 3, flash: [new Error("wrong password")] });
  expect(await store.get!("a")).toMatchObject({ failures: 3, flash: [{}] });
});

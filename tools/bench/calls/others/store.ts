/** The Clerk and the adapters of an embedded node, beside Redis and its adapters. */

import { randomUUID } from "node:crypto";
import { promisify } from "node:util";
import { RedisStore } from "connect-redis";
import session from "express-session";
import { Keyv } from "keyv";
import type * as ClerkModule from "mprpc-raft/clerk";
import type * as LimiterModule from "mprpc-raft/express-rate-limit";
import type * as SessionModule from "mprpc-raft/express-session";
import type * as KeyvModule from "mprpc-raft/keyv";
import { RedisStore as RedisCounters } from "rate-limit-redis";
import { RESP_TYPES } from "redis";
import { createOrder, type Batch } from "../group.js";
import { createKeys, documentSizes, forAll, type Call, type Setup } from "./survey.js";

const largeSizes = { "20 kB": 20_000, "200 kB": 200_000 };
const keyCounts = { "100 keys": 100, "1,000 keys": 1_000 };
const hourMs = 3_600_000;

function openBytes({ require, clerk, redis }: Setup) {
  return {
    files: clerk.withCodec((require("mprpc-raft/clerk") as typeof ClerkModule).bytes),
    redis: redis.withTypeMapping({ [RESP_TYPES.BLOB_STRING]: Buffer }),
  };
}

function openCaches({ require, clerk, redis }: Setup): [Keyv, Keyv] {
  const { KeyvClerk } = require("mprpc-raft/keyv") as typeof KeyvModule;
  const store = {
    get: (key: string) => redis.get(key),
    set: (key: string, value: string, ttlMs: number) => redis.set(key, value, { PX: ttlMs }),
    delete: (key: string) => redis.del(key),
    clear: () => redis.flushDb(),
  };
  return [new Keyv({ store: new KeyvClerk(clerk), ttl: hourMs }), new Keyv({ store, ttl: hourMs })];
}

/** Returns a batch of requests that load their sessions, and end with `method`, as the middleware does. */
async function prepareRequests(
  store: session.Store,
  method: "set" | "touch",
  itemCount: number,
): Promise<Batch> {
  const ids = createKeys(32, "");
  const cookie = Object.assign(new session.Cookie(), { maxAge: hourMs });
  const data = { cookie, cart: createOrder(itemCount) };
  await forAll(ids, (id) => promisify(store.set.bind(store))(id, data))();
  const load = promisify(store.get.bind(store));
  const finish = promisify((store[method] as session.Store["set"]).bind(store));
  return forAll(ids, async (id) => {
    const request = { sessionID: id } as Parameters<session.Store["createSession"]>[0];
    await finish(id, store.createSession(request, (await load(id))!));
  });
}

function sessionCall(method: "set" | "touch"): Call {
  return {
    name: `session get and ${method}`,
    reference: "connect-redis",
    sizes: documentSizes,
    async prepare({ require, clerk, redis }, size) {
      const { ClerkStore } = require("mprpc-raft/express-session") as typeof SessionModule;
      return {
        ours: await prepareRequests(new ClerkStore(clerk), method, size),
        theirs: await prepareRequests(new RedisStore({ client: redis }), method, size),
      };
    },
  };
}

export const storeCalls: Call[] = [
  {
    name: "put of bytes",
    reference: "Redis SET",
    sizes: largeSizes,
    async prepare(setup, size) {
      const { files, redis } = openBytes(setup);
      const [keys, value] = [createKeys(4), Buffer.alloc(size, "緑茶")];
      return {
        ours: forAll(keys, (key) => files.put(key, value)),
        theirs: forAll(keys, (key) => redis.set(key, value)),
      };
    },
  },
  {
    name: "get of bytes",
    reference: "Redis GET",
    sizes: largeSizes,
    async prepare(setup, size) {
      const { files, redis } = openBytes(setup);
      const [keys, value] = [createKeys(4), Buffer.alloc(size, "緑茶")];
      for (const key of keys) await Promise.all([files.put(key, value), redis.set(key, value)]);
      return {
        ours: forAll(keys, (key) => files.get(key)),
        theirs: forAll(keys, (key) => redis.get(key)),
      };
    },
  },
  {
    name: "getMany, per key",
    reference: "Redis MGET",
    sizes: keyCounts,
    async prepare({ clerk, redis }, size) {
      const [keys, value] = [createKeys(size), JSON.stringify(createOrder(1))];
      await forAll(keys, (key) => Promise.all([clerk.put(key, value), redis.set(key, value)]))();
      return {
        ours: async () => (await clerk.getMany(keys)).length,
        theirs: async () => (await redis.mGet(keys)).length,
      };
    },
  },
  sessionCall("touch"),
  sessionCall("set"),
  {
    name: "Keyv set and get",
    reference: "Keyv on Redis",
    sizes: documentSizes,
    async prepare(setup, size) {
      const [keys, order] = [createKeys(32), createOrder(size)];
      const [ours, theirs] = openCaches(setup).map((cache) =>
        forAll(keys, (key) => cache.set(key, order).then(() => cache.get(key))),
      );
      return { ours: ours!, theirs: theirs! };
    },
  },
  {
    name: "limiter increment",
    reference: "rate-limit-redis",
    sizes: { "10 at once": 10, "100 at once": 100 },
    async prepare({ require, clerk, redis }, size) {
      const { RateLimitStore } = require("mprpc-raft/express-rate-limit") as typeof LimiterModule;
      const ours = new RateLimitStore(clerk, { prefix: `rate-limit/${randomUUID()}/` });
      const theirs = new RedisCounters({ sendCommand: (...args) => redis.sendCommand(args) });
      ours.init({ windowMs: hourMs });
      await theirs.init({ windowMs: hourMs } as Parameters<RedisCounters["init"]>[0]);
      const clients = Array.from({ length: size }, (_, at) => `2001:db8:${at}::/56`);
      return {
        ours: forAll(clients, (client) => ours.increment(client)),
        theirs: forAll(clients, (client) => theirs.increment(client)),
      };
    },
  },
];

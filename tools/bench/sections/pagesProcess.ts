/** One instance of the Express application in pages.ts. It sends its port. Argument: BACKEND_AS_JSON */

import { once } from "node:events";
import type { AddressInfo } from "node:net";
import { RedisStore } from "connect-redis";
import express from "express";
import { rateLimit } from "express-rate-limit";
import session from "express-session";
import { startNode, type StartNodeOptions } from "mprpc-raft";
import { RateLimitStore } from "mprpc-raft/express-rate-limit";
import { ClerkStore } from "mprpc-raft/express-session";
import { RedisStore as RedisCounters } from "rate-limit-redis";
import { createClient } from "redis";
import { valueBytes } from "../support/results.js";

export type Backend = StartNodeOptions | { readonly redisPort: number };

async function openStores(backend: Backend) {
  if ("redisPort" in backend) {
    const client = await createClient({ socket: { port: backend.redisPort } }).connect();
    const counters = new RedisCounters({
      sendCommand: (...args: string[]) => client.sendCommand(args),
    });
    return { store: new RedisStore({ client }), counters };
  }
  const node = await startNode(backend);
  await node.ready();
  return {
    store: new ClerkStore(node.clerk),
    counters: new RateLimitStore(node.clerk, { prefix: "rate-limit/" }),
  };
}

const { store, counters } = await openStores(JSON.parse(process.argv[2]!) as Backend);
const cookie = { maxAge: 86_400_000 };
const app = express();
app.use(
  "/limited",
  rateLimit({ limit: 1e9, store: counters, keyGenerator: (it) => it.get("visitor")! }),
);
app.use(session({ store, cookie, secret: "cookies", resave: false, saveUninitialized: false }));
app.use((request, response) => {
  if (request.path === "/login") Object.assign(request.session, { user: "u".repeat(valueBytes) });
  // The same extension as for a visitor who returns after two minutes.
  if (request.path === "/due")
    request.session.cookie.maxAge = request.session.cookie.originalMaxAge! + 120_000;
  response.status("user" in request.session ? 200 : 401).send("page");
});

const server = app.listen(0, "127.0.0.1");
await once(server, "listening");
process.send!((server.address() as AddressInfo).port);

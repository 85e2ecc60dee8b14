// An Express application whose instances share sessions, a rate limit, flags, a queue and a cron job, without a database server.

import { randomUUID } from "node:crypto";
import { once } from "node:events";
import express from "express";
import { rateLimit } from "express-rate-limit";
import session from "express-session";
import { cron, liveMap, Queue, register, startNode, whileLeader } from "mprpc-raft";
import { RateLimitStore } from "mprpc-raft/express-rate-limit";
import { ClerkStore } from "mprpc-raft/express-session";

declare module "express-session" {
  interface SessionData {
    visits?: number;
  }
}

const { DATA_DIR = "data", ADDRESS, LISTEN, PEERS, KV_SECRET, COOKIE_SECRET } = process.env;
const { PORT = 8080, REPORT_SCHEDULE = "* * * * *", TTL_MS = 10_000 } = process.env;
if (!COOKIE_SECRET) throw new Error("set COOKIE_SECRET to a random string");

const node = await startNode({
  dataDir: DATA_DIR,
  address: ADDRESS,
  listen: LISTEN,
  peers: PEERS?.split(","),
  secret: KV_SECRET,
});
// A failed node has stopped for good, so let the process supervisor restart the instance.
node.on("error", (error) => {
  console.error(error);
  process.exit(1);
});

// Listening only after catching up lets a rolling deployment preserve the quorum.
await node.ready();
const { clerk } = node;
const ttlMs = Number(TTL_MS);

const flags = await liveMap(clerk.json<boolean>("flag/"));
const directory = clerk.json<{ pid: number }>("instance/");
const instances = await liveMap(directory);
const invoices = new Queue<{ order: string }>(clerk, "invoices");

const tasks = [
  await register(directory, `${ADDRESS ?? "local"}/${PORT}`, { pid: process.pid }, { ttlMs }),

  // The handler may run twice for an order, but its transaction is committed once.
  invoices.work((job) => job.commit(clerk.transaction().add(`invoice/${job.message.order}`, 1)), {
    concurrency: 4,
    ttlMs,
  }),

  cron(
    clerk,
    "report",
    REPORT_SCHEDULE,
    ({ scheduledAt }) => console.log(`${scheduledAt.toISOString()}: ${instances.size} instances`),
    { ttlMs },
  ),

  // One instance records who comes and goes. If it is paused and replaced, the fence rejects its writes.
  whileLeader(
    clerk,
    "monitor",
    async (leader) => {
      for await (const { type, revision } of directory.watchRange(undefined, {
        initial: true,
        signal: leader.signal,
      })) {
        // `ok` needs no check: if the fence rejects the write, the signal ends this loop, and a new leader takes over.
        const record = clerk.transaction().holding(leader);
        await record.put(`event/${leader.token}/${revision}`, type, { ttlMs: 86_400_000 }).commit();
      }
    },
    { ttlMs },
  ),
];

const app = express();
app.get("/readyz", (_request, response) => response.sendStatus(node.hasQuorum ? 200 : 503));
app.get("/instances", (_request, response) => response.json([...instances.keys()]));

const sessions = session({
  store: new ClerkStore(clerk),
  secret: COOKIE_SECRET,
  resave: false,
  saveUninitialized: false,
  cookie: { maxAge: 3_600_000 },
});
app.get("/", sessions, (request, response) => {
  request.session.visits = (request.session.visits ?? 0) + 1;
  response.type("text").send(`visit ${request.session.visits}\n`);
});

const limiter = rateLimit({
  windowMs: 3_600_000,
  limit: 5,
  keyGenerator: (request) => String(request.params["customer"]),
  store: new RateLimitStore(clerk, { prefix: "rate-limit/" }),
});
app.post("/orders/:customer", limiter, (request, response, next) => {
  if (flags.get("closed")) {
    response.sendStatus(503);
    return;
  }
  const customer = String(request.params["customer"]);
  // This bounds the size of an order. To bound their number, a real shop must also authenticate the customer.
  if (customer.length > 100) {
    response.sendStatus(400);
    return;
  }
  const order = randomUUID();
  const save = clerk.transaction().put(`order/${order}`, customer);
  invoices
    .enqueueIn(save, { order })
    .commit()
    .then(() => response.send(order), next);
});
const server = app.listen(PORT);

// Requests and jobs in progress still need the node, so close it last.
await once(process, "SIGTERM");
await Promise.all([once(server.close(), "close"), ...tasks.map((task) => task.stop())]);
await node.close();

// A shop that follows the guides, with default options except for a small quota. It runs on the installed package.
// oxlint-disable oxc/no-async-endpoint-handlers -- Express 5 passes rejections to the error handler.
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { setTimeout } from "node:timers/promises";
import express from "express";
import { rateLimit } from "express-rate-limit";
import session from "express-session";
import { cron, Queue, startNode } from "mprpc-raft";
import { RateLimitStore } from "mprpc-raft/express-rate-limit";
import { ClerkStore } from "mprpc-raft/express-session";

const { ADDRESS, PEERS, KV_SECRET, TICK_SECONDS } = process.env;
const node = await startNode({
  dataDir: "data",
  address: ADDRESS,
  peers: PEERS?.split(","),
  secret: KV_SECRET,
  settings: { maxDataBytes: 128 * 2 ** 20 },
});
await node.ready();

const { clerk } = node;
const orders = clerk.namespace("order/");
const invoices = clerk.namespace("invoice/");
const products = clerk.namespace("product/");
const queue = new Queue(clerk, "invoices");

async function sendInvoice(job) {
  // Stands for a call to a mail server. It is long enough that a crash usually interrupts a job.
  await setTimeout(300);
  await job.commit(invoices.transaction().add(job.message.order, 1));
}

async function writeReport({ scheduledAt }) {
  await clerk.put("reported", scheduledAt.toISOString());
  process.send({ tickMs: scheduledAt.getTime() });
}

const onError = (error) => console.error(error.message);
const tasks = [
  queue.work(sendInvoice, { concurrency: 8, onError }),
  cron(clerk, "report", `*/${TICK_SECONDS} * * * * *`, writeReport, { onError }),
];
const app = express();

// --- routes for the operator

app.get("/ready", async (_, response) => {
  await node.ready();
  response.json(node.role);
});

app.get("/is-leader", (_, response) => response.json(node.isLeader));

app.get("/oldest-job", async (_, response) => {
  let ageMs = 0;
  for (const state of ["waiting", "delayed", "active"])
    for await (const { message } of queue.jobs(state))
      ageMs = Math.max(ageMs, Date.now() - message.orderedMs);
  response.json(ageMs);
});

async function readAll(namespace) {
  const entries = await namespace.list().toArray();
  return Object.fromEntries(entries.map(({ key, value }) => [key, value]));
}

app.get("/books", async (_, response) => {
  const { dead } = await queue.counts();
  response.json({ orders: await readAll(orders), invoices: await readAll(invoices), dead });
});

app.post("/import/:kind/:chunks", async (request, response) => {
  const records = clerk.namespace(`${request.params.kind}/`);
  for (let chunk = 0; chunk < Number(request.params.chunks); chunk++)
    await Promise.all(
      Array.from({ length: 1_000 }, () => records.put(randomUUID(), "x".repeat(200))),
    );
  response.json(await records.count());
});

app.delete("/products", async (_, response) => {
  for (const prefix of "0123456789abcdef") await products.deleteRange({ prefix });
  response.json(await products.count());
});

// --- routes for visitors

app.use(
  rateLimit({
    windowMs: 60_000,
    limit: 100,
    // All visitors have the same IP address here.
    keyGenerator: (request) => request.get("visitor"),
    store: new RateLimitStore(clerk, { prefix: "rate-limit/" }),
  }),
  session({
    store: new ClerkStore(clerk),
    secret: "cookies",
    resave: false,
    saveUninitialized: false,
  }),
);

app.post("/login", (request, response, next) => {
  request.session.user = request.get("visitor");
  request.session.save((error) => (error ? next(error) : response.redirect("/account")));
});

app.use((request, response, next) => {
  if (request.session.user === request.get("visitor")) next();
  else response.sendStatus(401);
});

app.get("/account", (request, response) => response.json(request.session.user));

app.post("/orders/:order", async (request, response) => {
  const { order } = request.params;
  const save = orders.transaction().put(order, request.session.user);
  await queue.enqueueIn(save, { order, orderedMs: Date.now() }).commit();
  response.sendStatus(201);
});

app.use((error, _request, response, _next) => {
  if (!response.headersSent) response.status(500).send(`${error.code}: ${error.message}`);
});

const server = app.listen(0, "127.0.0.1", () => process.send({ port: server.address().port }));

await once(process, "SIGTERM");
await Promise.all([once(server.close(), "close"), ...tasks.map((task) => task.stop())]);
await node.close();

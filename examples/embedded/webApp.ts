// An Express application whose instances share their sessions and a cron job, without a database server.
import { once } from "node:events";
import express from "express";
import session from "express-session";
import { startNode } from "mprpc-raft";
import { ClerkStore } from "mprpc-raft/express-session";
import { runCronJob } from "../kv/cronJob.js";

declare module "express-session" {
  interface SessionData {
    visits?: number;
  }
}

const { DATA_DIR = "data", ADDRESS, PEERS, KV_SECRET, COOKIE_SECRET } = process.env;
const { PORT = 8080, REPORT_INTERVAL_MS = 60_000 } = process.env;
if (!COOKIE_SECRET) throw new Error("set COOKIE_SECRET to a random string");

const node = await startNode({
  dataDir: DATA_DIR,
  address: ADDRESS,
  peers: PEERS?.split(","),
  secret: KV_SECRET,
});
// A failed node has stopped for good, so let the process supervisor restart the instance.
node.on("error", (error) => {
  console.error(error);
  process.exit(1);
});

// Listen at once, but report readiness only after catching up, so that a rolling deployment preserves the quorum.
let isReady = false;
node.ready().then(
  () => (isReady = true),
  () => {}, // closed before it was ready
);

const app = express();
app.get("/readyz", (_request, response) => response.sendStatus(isReady ? 200 : 503));
app.use(
  session({
    store: new ClerkStore(node.clerk),
    secret: COOKIE_SECRET,
    resave: false,
    saveUninitialized: false,
    cookie: { maxAge: 3_600_000 },
  }),
);
app.get("/", (request, response) => {
  request.session.visits = (request.session.visits ?? 0) + 1;
  response.type("text").send(`visit ${request.session.visits}\n`);
});
const server = app.listen(PORT);

// No tick runs twice. If an instance crashes during a run, that run is not retried.
async function report(signal: AbortSignal, tick: Date): Promise<void> {
  const count = await node.clerk.count({ prefix: "session/" }, { signal });
  console.log(`${tick.toISOString()}: ${count} sessions`);
}

const stop = new AbortController();
process.once("SIGTERM", () => stop.abort());
const job = { name: "report", everyMs: Number(REPORT_INTERVAL_MS), run: report };
await runCronJob(node.clerk, job, stop.signal).catch((error: unknown) => {
  if (!stop.signal.aborted) throw error;
});

// Requests in progress still need the node, so close it last.
await once(server.close(), "close");
await node.close();

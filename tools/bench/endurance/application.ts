/** An application with an embedded node, under a fixed request rate. It answers each later message with its latencies. */

import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import {
  Clerk,
  cron,
  liveMap,
  Queue,
  register,
  startNode,
  type StartNodeOptions,
} from "mprpc-raft";
import { failed } from "../support/load.js";

export interface Job {
  readonly options: StartNodeOptions & { readonly peers: string[]; readonly secret: string };
  readonly requestsPerSecond: number;
}

const sessionTtlMs = 120_000;
const sessionData = "s".repeat(8_000);
const rareEvery = 250;

const [{ options, requestsPerSecond }] = (await once(process, "message")) as [Job];
process.on("disconnect", () => process.exit());
const node = await startNode(options);
await node.ready();
const { clerk } = node;
const tasks = { onError: failed };
const queue = new Queue<number>(clerk, "jobs");
queue.work((job) => job.commit(clerk.transaction().add("jobs", 1)), { ...tasks, concurrency: 4 });
cron(clerk, "tick", "*/10 * * * * *", () => clerk.add("ticks", 1), tasks);
await register(clerk.json("instance/"), `${process.pid}`, {}, tasks);
await liveMap(clerk.json("flag/"), tasks);

let session = "session/none";

function logIn(): Promise<unknown> {
  session = `session/${randomUUID()}`;
  return clerk.put(session, sessionData, { ttlMs: sessionTtlMs });
}

async function useSession(): Promise<void> {
  await clerk.get(session);
  await clerk.put(session, sessionData, { ttlMs: sessionTtlMs });
}

async function watchOnce(): Promise<void> {
  const key = `flag/${randomUUID()}`;
  for await (const { type } of clerk.watch(key, { initial: true })) {
    if (type === "put") return;
    await clerk.put(key, "true", { ttlMs: sessionTtlMs });
  }
}

/** A script that comes and goes, with its own connections and its own client session. */
async function runScript(): Promise<void> {
  const visitor = new Clerk(options.peers, { secret: options.secret });
  await visitor.add("scripts", 1);
  await visitor.close();
}

const requests: ((n: number) => Promise<unknown>)[] = [
  logIn,
  useSession,
  watchOnce,
  (n) => clerk.withLock(`lock/${n % 7}`, () => undefined),
  (n) => queue.enqueue(n),
];

const latenciesMs: number[] = [];
process.on("message", () => process.send!(latenciesMs.splice(0)));
process.send!("ready");
const startedAt = performance.now();
for (let n = 0; ; n++) {
  // Latency counts from the scheduled time, so a stall is charged to every request that it delays.
  const dueAt = startedAt + (1000 * n) / requestsPerSecond;
  if (dueAt > performance.now()) await sleep(dueAt - performance.now());
  requests[n % requests.length]!(n).then(() => latenciesMs.push(performance.now() - dueAt), failed);
  if (n % rareEvery === 0) runScript().catch(failed);
}

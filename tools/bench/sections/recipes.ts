/** Compares the queue with BullMQ, and the live map with ioredis. Redis syncs every write, but has no replicas. */

import * as bullmq from "bullmq";
import { Redis } from "ioredis";
import { Clerk } from "mprpc-raft/clerk";
import { liveMap, Queue } from "mprpc-raft/recipes";
import { Server } from "../scaling/server.js";
import { Cluster, host } from "../support/cluster.js";
import { keys, runAll } from "../support/load.js";
import { startRedis } from "../support/redis.js";
import { measureRounds, valueBytes, type Plan, type Row, type Sample } from "../support/results.js";

interface Target {
  readonly name: string;
  fill(queue: string, count: number): Promise<void>;
  /** Returns a function that stops the worker. */
  work(queue: string, concurrency: number, handle: () => void): () => Promise<void>;
  /** Reads each key once. */
  readAll(): unknown;
}

const value = "v".repeat(valueBytes);
const workloads = [
  { name: "Jobs, 1 worker with a concurrency of 64", backlog: 10_000, workers: 1, concurrency: 64 },
  { name: "Jobs, 1 worker with a concurrency of 1", backlog: 10_000, workers: 1, concurrency: 1 },
  { name: "Jobs, from a backlog of 100,000", backlog: 100_000, workers: 1, concurrency: 64 },
  {
    name: "Jobs, 30 workers with a concurrency of 2",
    backlog: 10_000,
    workers: 30,
    concurrency: 2,
  },
];
const measuredJobs = 10_000;
let queueCount = 0;

async function startCluster(): Promise<string> {
  const nodes = await (await Cluster.start("mprpc-raft")).listLeaderFirst();
  return nodes.map(({ port }) => `${host}:${port}`).join(",");
}

/** @param nodes addresses, separated by commas. */
async function connectOurs(nodes: string): Promise<Target> {
  const clerk = new Clerk(nodes);
  await runAll(keys.length, (n) => clerk.put(keys[n]!, value));
  const map = await liveMap(clerk);
  return {
    name: "mprpc-raft",
    async fill(name, count) {
      const queue = new Queue(clerk, name);
      await runAll(count, () => queue.enqueue(value));
    },
    work(name, concurrency, handle) {
      const own = new Clerk(nodes);
      const task = new Queue(own, name).work(handle, { concurrency });
      return () => task.stop().then(() => own.close());
    },
    readAll: () =>
      keys.every((key) => map.get(key) !== undefined) ||
      Promise.reject(new Error("a key is missing")),
  };
}

async function startTheirs(): Promise<Target> {
  const connection = { host, port: (await startRedis()).port };
  const redis = new Redis(connection);
  await runAll(keys.length, (n) => redis.set(keys[n]!, value));
  return {
    name: "Redis",
    async fill(name, count) {
      const queue = new bullmq.Queue(name, { connection });
      await runAll(count, () => queue.add("job", value, { removeOnComplete: true }));
      await queue.close();
    },
    work(name, concurrency, handle) {
      const worker = new bullmq.Worker(name, async () => handle(), { connection, concurrency });
      return () => worker.close();
    },
    readAll: () => runAll(keys.length, (n) => redis.get(keys[n]!)),
  };
}

async function measureJobs(
  target: Target,
  { backlog, workers, concurrency }: (typeof workloads)[number],
  scale: number,
): Promise<Sample> {
  const [name, wanted] = [`queue${queueCount++}`, Math.ceil(measuredJobs * scale)];
  await target.fill(name, Math.ceil(backlog * scale));
  const stops: (() => Promise<void>)[] = [];
  let [count, startedAt] = [0, 0];
  const ms = await new Promise<number>((resolve) => {
    const handle = (): void => {
      if (++count === 1) startedAt = performance.now();
      if (count === wanted) resolve(performance.now() - startedAt);
    };
    while (stops.length < workers) stops.push(target.work(name, concurrency, handle));
  });
  await Promise.all(stops.map((stop) => stop()));
  return { perSecond: (1_000 * wanted) / ms };
}

async function measureGets(target: Target, scale: number): Promise<Sample> {
  const startedAt = performance.now();
  let count = 0;
  for (; performance.now() - startedAt < 1_000 * scale; count += keys.length)
    await target.readAll();
  return { perSecond: (1_000 * count) / (performance.now() - startedAt) };
}

export async function measure({ rounds, scale }: Plan): Promise<Row[]> {
  const cluster = await connectOurs(await startCluster());
  const single = await connectOurs((await Server.start()).address);
  const redis = await startTheirs();
  const [targets, first] = [[cluster, redis], workloads[0]!];
  for (const target of [cluster, single, redis]) await measureJobs(target, first, scale);
  const rows = [
    await measureRounds("Gets, live map and ioredis", targets, rounds, (it) =>
      measureGets(it, scale),
    ),
    await measureRounds(`${first.name}, on one node`, [single, redis], rounds, (it) =>
      measureJobs(it, first, scale),
    ),
  ];
  for (const workload of workloads)
    rows.push(
      await measureRounds(workload.name, targets, rounds, (it) => measureJobs(it, workload, scale)),
    );
  return rows;
}

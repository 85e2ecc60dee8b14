/** Compares puts and gets through the Clerk with etcd and Redis, each through its own protocol. */

import { randomBytes } from "node:crypto";
import { Clerk } from "mprpc-raft/clerk";
import { Cluster, host } from "../support/cluster.js";
import { LeanEtcdClient } from "../support/leanEtcdClient.js";
import { failed, keys, measureLoad, runAll, type KvClient } from "../support/load.js";
import { waitUntilIdle } from "../support/processes.js";
import { RedisClient, startRedis } from "../support/redis.js";
import { measureRounds, valueBytes, type Plan, type Row, type Sample } from "../support/results.js";

interface Target {
  readonly name: string;
  readonly pids: number[];
  /** Opens `count` connections to the leader. */
  connect(count: number): Promise<KvClient[]>;
}

const durationMs = 1_500;
const value = Buffer.from(randomBytes(valueBytes / 2).toString("hex"));

const workloads = (["Put", "Get"] as const).flatMap((method) => [
  { name: `${method}, 1 in flight`, method, inFlight: 1, connections: 1 },
  { name: `${method}, 256 on one connection`, method, inFlight: 256, connections: 1 },
  { name: `${method}, 256 connections`, method, inFlight: 256, connections: 256 },
]);

async function startTargets(): Promise<Target[]> {
  const clusters = [await Cluster.start("mprpc-raft"), await Cluster.start("etcd")];
  const redis = await startRedis();
  return [
    ...clusters.map(({ name, pids }, i) => ({
      name,
      pids,
      async connect(count: number) {
        const nodes = await clusters[i]!.listLeaderFirst();
        return Array.from({ length: count }, () =>
          name === "etcd"
            ? new LeanEtcdClient(host, nodes[0].etcdPort)
            : new Clerk(nodes.map(({ port }) => ({ host, port }))),
        );
      },
    })),
    {
      name: "Redis",
      pids: [redis.pid],
      connect: (count) =>
        Promise.all(Array.from({ length: count }, () => RedisClient.open(redis.port))),
    },
  ];
}

async function measureWorkload(
  target: Target,
  { method, inFlight, connections }: (typeof workloads)[number],
  scale: number,
): Promise<Sample> {
  const clients = await target.connect(connections);
  await runAll(connections, (n) => clients[n]!.put("connected", value));
  // A client is reused only after its reply, so that separate connections have one call in flight each.
  const free = Array.from({ length: inFlight }, (_, i) => clients[i % connections]!);
  let calls = 0;
  const startCall = (done: () => void): void => {
    const client = free.pop()!;
    const key = keys[calls++ % keys.length]!;
    (method === "Put" ? client.put(key, value) : client.get(key)).then(() => {
      free.push(client);
      return done();
    }, failed);
  };
  const load = { inFlight, durationMs: durationMs * scale, pids: target.pids };
  const sample = await measureLoad(startCall, load);
  await Promise.all(clients.map((client) => client.close()));
  return sample;
}

export async function measure(plan: Plan): Promise<Row[]> {
  const targets = await startTargets();
  for (const target of targets) {
    console.error(`  Warm-up of ${target.name}`);
    const [client] = await target.connect(1);
    await runAll(keys.length, (n) => client!.put(keys[n]!, value));
    await client!.close();
    for (const workload of workloads) await measureWorkload(target, workload, plan.scale);
  }
  const rows: Row[] = [];
  for (const workload of workloads)
    rows.push(
      await measureRounds(workload.name, targets, plan.rounds, async (target) => {
        await waitUntilIdle(targets);
        return measureWorkload(target, workload, plan.scale);
      }),
    );
  return rows;
}

/** Compares `Feed.append` with a put of the same document and with Redis's XADD, and checks that feeds scale. */

import { mkdtemp } from "node:fs/promises";
import { tmpdir } from "node:os";
import path from "node:path";
import { feedWorkloads } from "../scaling/feedWorkloads.js";
import { Server } from "../scaling/server.js";
import { host } from "../support/cluster.js";
import { stopProcess, waitUntilIdle } from "../support/processes.js";
import { startRedis } from "../support/redis.js";
import { measureRounds, type Plan, type Row } from "../support/results.js";
import { run, startEmbedded, startTarget, warmUpMs, type Target } from "./application.js";
import type { Connection } from "./applicationProcess.js";
import { measureWorkload } from "./scaling.js";

const durationMs = 2_000;

async function startAlone(): Promise<Target> {
  const dataDir = await mkdtemp(path.join(tmpdir(), "embedded-"));
  return startTarget([{ client: "mprpc-raft", options: { dataDir } }], []);
}

async function measureAppends(name: string, ours: Target, { rounds, scale }: Plan): Promise<Row[]> {
  const { child, pid, port } = await startRedis();
  const connections = ours.applications.map((): Connection => ({ client: "ioredis", host, port }));
  const redis = await startTarget(connections, [pid]);
  const calls = [
    { name: "append", target: ours, operation: "append" },
    { name: "put", target: ours, operation: "putDocument" },
    { name: "XADD", target: redis, operation: "append" },
  ] as const;
  for (const { target, operation } of calls)
    await run(target, { operation, at: "all", inFlight: 64 }, warmUpMs * scale);

  const rows: Row[] = [];
  for (const [callers, load] of [
    ["64 callers", { at: "all", inFlight: 64 }],
    ["one caller", { at: ours.applications.length > 1 ? "follower" : "all", inFlight: 1 }],
  ] as const)
    rows.push(
      await measureRounds(`${name}, ${callers}`, calls, rounds, async ({ target, operation }) => {
        await waitUntilIdle([ours, redis]);
        return run(target, { operation, ...load }, durationMs * scale);
      }),
    );
  for (const each of [...ours.applications, ...redis.applications, child]) await stopProcess(each);
  return rows;
}

export async function measure(plan: Plan): Promise<Row[]> {
  const rows = [
    ...(await measureAppends("One node", await startAlone(), plan)),
    ...(await measureAppends("Three nodes", await startEmbedded(), plan)),
  ];
  const server = await Server.start();
  for (const [at, workload] of feedWorkloads.entries())
    rows.push(await measureWorkload(server, workload, at, plan));
  return rows;
}

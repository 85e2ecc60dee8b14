/** Compares what an application of three processes would choose: embedded nodes, etcd3 on etcd, or ioredis on Redis. */

import { fork, type ChildProcess } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { mkdtemp } from "node:fs/promises";
import { connect, createServer, type AddressInfo, type Socket } from "node:net";
import { tmpdir } from "node:os";
import path from "node:path";
import { freePorts } from "../../../lib/freePorts.js";
import { Cluster, clusterSize, host, type RouteToPeer } from "../support/cluster.js";
import { readCpuMs, receiveMessage, supervise, waitUntilIdle } from "../support/processes.js";
import { startRedis } from "../support/redis.js";
import { measureRounds, type Plan, type Row, type Sample } from "../support/results.js";
import type { Connection, Operation, Report, Request } from "./applicationProcess.js";

export interface Target {
  readonly name: Connection["client"];
  readonly applications: readonly ChildProcess[];
  /** The applications and their servers. */
  readonly pids: number[];
}

interface Workload {
  readonly name: string;
  readonly operation: Operation;
  readonly at: "leader" | "follower" | "all";
  /** In all selected applications together. */
  readonly inFlight: number;
  /** See `Load.intervalMs`. */
  readonly intervalMs?: number;
}

const workloads: readonly Workload[] = [
  {
    name: "Put, 64 in flight per process",
    operation: "put",
    at: "all",
    inFlight: 64 * clusterSize,
  },
  {
    name: "Get, 64 in flight per process",
    operation: "get",
    at: "all",
    inFlight: 64 * clusterSize,
  },
  { name: "Put, one at a time", operation: "put", at: "follower", inFlight: 1 },
  { name: "Get, one at a time", operation: "get", at: "follower", inFlight: 1 },
  { name: "Lock and unlock, one at a time", operation: "lock", at: "follower", inFlight: 1 },
  { name: "Guarded debit of one key, 15 callers", operation: "debit", at: "all", inFlight: 15 },
];
const handoffWorkloads: readonly Workload[] = [
  { name: "Handoff among 15 contenders", operation: "handoff", at: "all", inFlight: 15 },
  { name: "Handoff among 1,000 contenders", operation: "handoff", at: "all", inFlight: 1_000 },
];
const latencyWorkloads = (["follower", "leader"] as const).flatMap((at): Workload[] => [
  { name: `Put, at the ${at}`, operation: "put", at, inFlight: 1 },
  { name: `Get, at the ${at}`, operation: "get", at, inFlight: 1 },
  { name: `100 puts a second, at the ${at}`, operation: "put", at, inFlight: 1, intervalMs: 10 },
  { name: `100 gets a second, at the ${at}`, operation: "get", at, inFlight: 1, intervalMs: 10 },
  { name: `Lock and unlock, at the ${at}`, operation: "lock", at, inFlight: 1 },
]);
const durationMs = 1_500;
/** A run ends by draining the lock's queue. In a short run, few handoffs would happen while the queue is full. */
const handoffDurationMs = 10_000;
/** V8 needs several seconds to optimize six threads on a small machine. */
export const warmUpMs = 6_000;
/** Long enough to dwarf the CPU time and the syncs. */
const roundTripMs = 80;

function ask<Reply>(application: ChildProcess, message: Connection | Request): Promise<Reply> {
  application.send(message);
  return receiveMessage<Reply>(application);
}

export async function startTarget(connections: Connection[], servers: number[]): Promise<Target> {
  const applications = connections.map(() =>
    supervise(fork(new URL("applicationProcess.js", import.meta.url), { silent: true })),
  );
  await Promise.all(applications.map((child, i) => ask(child, connections[i]!)));
  const pids = [...servers, ...applications.map((child) => child.pid!)];
  return { name: connections[0]!.client, applications, pids };
}

export async function startEmbedded(route: RouteToPeer = async (port) => port): Promise<Target> {
  const dir = await mkdtemp(path.join(tmpdir(), "embedded-"));
  const ports = await freePorts(clusterSize);
  const peers = (await Promise.all(ports.map(route))).map((port) => `${host}:${port}`);
  const secret = randomBytes(32).toString("hex");
  const connections = peers.map((address, id): Connection => ({
    client: "mprpc-raft",
    options: {
      dataDir: path.join(dir, `${id}`),
      address,
      listen: `${host}:${ports[id]}`,
      peers,
      secret,
    },
  }));
  return startTarget(connections, []);
}

async function startEtcd3(route?: RouteToPeer): Promise<Target> {
  const { nodes, pids } = await Cluster.start("etcd", route);
  return startTarget(
    nodes.map(({ etcdPort }) => ({ client: "etcd3", host, port: etcdPort })),
    pids,
  );
}

async function startIoredis(): Promise<Target> {
  const primary = await startRedis();
  const servers = [primary, await startRedis(primary), await startRedis(primary)];
  return startTarget(
    servers.map(() => ({ client: "ioredis", host, port: primary.port })),
    servers.map(({ pid }) => pid),
  );
}

function forwardLate(from: Socket, to: Socket): void {
  from.on("data", (chunk) => setTimeout(() => to.write(chunk), roundTripMs / 2));
  from.on("close", () => setTimeout(() => to.destroy(), roundTripMs / 2));
  from.on("error", () => undefined);
}

/** Returns a port that forwards to `port`, with a delay in both directions. */
async function startSlowLink(port: number): Promise<number> {
  const proxy = createServer({ noDelay: true }, (client) => {
    const server = connect({ host, port, noDelay: true });
    forwardLate(client, server);
    forwardLate(server, client);
  });
  await once(proxy.listen(0, host), "listening");
  return (proxy.address() as AddressInfo).port;
}

async function select(
  { applications }: Target,
  at: Workload["at"],
): Promise<readonly ChildProcess[]> {
  if (at === "all") return applications;
  const areLeaders = await Promise.all(
    applications.map((child) => ask<boolean>(child, "isLeader")),
  );
  return [applications[areLeaders.indexOf(at === "leader")]!];
}

export async function run(
  target: Target,
  { operation, at, inFlight, intervalMs }: Omit<Workload, "name">,
  ms: number,
): Promise<Sample> {
  const selected = await select(target, at);
  const cpuMsBefore = readCpuMs(target.pids);
  const reports = await Promise.all(
    selected.map((child, i) => {
      const share = Math.floor((inFlight + i) / selected.length);
      return ask<Report>(child, { operation, inFlight: share, intervalMs, durationMs: ms });
    }),
  );
  const calls = reports.reduce((sum, report) => sum + report.calls, 0);
  return {
    perSecond: (1000 * calls) / Math.max(...reports.map(({ elapsedMs }) => elapsedMs)),
    cpuUs: (1000 * (readCpuMs(target.pids) - cpuMsBefore)) / calls,
    medianMs: reports[0]!.medianMs,
  };
}

/** Alternates between the numbers of contenders, so that warm-up and drift affect both alike. */
async function measureHandoffs(target: Target, rounds: number, scale: number): Promise<Row[]> {
  await run(target, handoffWorkloads[0]!, warmUpMs * scale);
  const { samples } = await measureRounds(
    "Handoffs",
    handoffWorkloads,
    rounds,
    async (workload) => {
      await waitUntilIdle([target]);
      return run(target, workload, handoffDurationMs * scale);
    },
  );
  return handoffWorkloads.map(({ name }) => ({ name, samples: { [target.name]: samples[name]! } }));
}

export async function measure({ rounds, scale }: Plan): Promise<Row[]> {
  const rows: Row[] = [];
  const all = [await startEmbedded(), await startEtcd3(), await startIoredis()];
  for (const workload of workloads) {
    const warmUp: Workload = {
      ...workload,
      at: "all",
      inFlight: Math.max(workload.inFlight, 2 * clusterSize),
    };
    for (const target of all) await run(target, warmUp, warmUpMs * scale);
    rows.push(
      await measureRounds(workload.name, all, rounds, async (target) => {
        await waitUntilIdle(all);
        return run(target, workload, durationMs * scale);
      }),
    );
  }
  // The locks of the other clients can't wait.
  rows.push(...(await measureHandoffs(all[0]!, rounds, scale)));
  const distant = [await startEmbedded(startSlowLink), await startEtcd3(startSlowLink)];
  for (const workload of latencyWorkloads)
    rows.push(
      await measureRounds(workload.name, distant, 1, async (target) => ({
        roundTrips: (await run(target, workload, durationMs * scale))["medianMs"]! / roundTripMs,
      })),
    );
  return rows;
}

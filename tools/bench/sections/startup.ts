/** Compares the start-up time and the idle footprint of embedded nodes with those of etcd processes. */

import { fork, type ChildProcess } from "node:child_process";
import { mkdtemp } from "node:fs/promises";
import { tmpdir } from "node:os";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { StartNodeOptions } from "mprpc-raft";
import { KVMethods } from "../../../kvserver/api/etcd/gen/services.js";
import { freePorts } from "../../../lib/freePorts.js";
import {
  Cluster,
  clusterSize,
  host,
  stores,
  withClient,
  type ClusterNode,
  type StoreName,
} from "../support/cluster.js";
import {
  readCpuMs,
  readMemoryBytes,
  receiveMessage,
  retry,
  startProcess,
  stopProcess,
  supervise,
} from "../support/processes.js";
import { measureRounds, type Plan, type Row, type Sample } from "../support/results.js";

/** Leaves out the compilation and the garbage collection that follow the start. */
const settleMs = 10_000;
const idleMs = 4_000;
const secret = "3f9a1c7e5b2d8046a9e3c1f7b5d20864";

/** A process that has completed a put. */
interface Started {
  readonly child: ChildProcess;
  /** The resident memory that the process would have without a node. */
  readonly baseBytes: number;
}

export const createDir = (): Promise<string> => mkdtemp(path.join(tmpdir(), "startup-"));

export async function startApplication(options: StartNodeOptions): Promise<Started> {
  const program = new URL("startupApplication.js", import.meta.url);
  // Node.js would parse these certificates before it runs any program.
  const { NODE_EXTRA_CA_CERTS: _, ...env } = process.env;
  const child = supervise(fork(program, [JSON.stringify(options)], { silent: true, env }));
  return { child, baseBytes: await receiveMessage<number>(child) };
}

async function putToEtcd(node: ClusterNode): Promise<Started> {
  const request = { key: Buffer.from("key"), value: Buffer.from("value") };
  await retry(() => withClient(node, (call) => call(KVMethods.Put, request)));
  return { child: node.child, baseBytes: 0 };
}

async function startCluster(name: StoreName): Promise<Started[]> {
  if (name === "etcd") return Promise.all((await Cluster.start(name)).nodes.map(putToEtcd));
  const dir = await createDir();
  const peers = (await freePorts(clusterSize)).map((port) => `${host}:${port}`);
  return Promise.all(
    peers.map((address, id) =>
      startApplication({ dataDir: path.join(dir, `${id}`), address, peers, secret }),
    ),
  );
}

/** Returns a function that starts the same single node each time. */
async function prepareSingleNode(name: StoreName): Promise<() => Promise<Started>> {
  const dataDir = await createDir();
  if (name !== "etcd") return () => startApplication({ dataDir });
  const [port, etcdPort] = (await freePorts(2)) as [number, number];
  const command = [
    "etcd",
    `--data-dir=${dataDir}`,
    `--listen-client-urls=http://${host}:${etcdPort}`,
    `--advertise-client-urls=http://${host}:${etcdPort}`,
    `--listen-peer-urls=http://${host}:${port}`,
    "--log-level=error",
  ];
  return () => putToEtcd({ port, etcdPort, command, child: startProcess(command) });
}

/** Returns the averages per node. */
async function measureIdle(nodes: readonly Started[], scale: number): Promise<Sample> {
  const pids = nodes.map(({ child }) => child.pid!);
  await sleep(settleMs * scale);
  const cpuMsBefore = readCpuMs(pids);
  await sleep(idleMs * scale);
  let bytes = 0;
  for (const { child, baseBytes } of nodes)
    bytes += readMemoryBytes(child.pid!, "VmRSS") - baseBytes;
  return {
    cpuPercent: (100 * (readCpuMs(pids) - cpuMsBefore)) / (idleMs * scale) / nodes.length,
    memoryMiB: bytes / 2 ** 20 / nodes.length,
  };
}

async function measureNewCluster(name: StoreName, scale: number): Promise<Sample> {
  const startedAt = performance.now();
  const nodes = await startCluster(name);
  const newClusterMs = performance.now() - startedAt;
  const idle = await measureIdle(nodes, scale);
  await Promise.all(nodes.map(({ child }) => stopProcess(child)));
  return { newClusterMs, ...idle };
}

async function measureRestart(name: StoreName): Promise<Sample> {
  const start = await prepareSingleNode(name);
  await stopProcess((await start()).child);
  const startedAt = performance.now();
  const { child } = await start();
  const restartMs = performance.now() - startedAt;
  await stopProcess(child);
  return { restartMs };
}

export async function measure({ rounds, scale }: Plan): Promise<Row[]> {
  return [
    await measureRounds("Start-up", stores, rounds, async ({ name }) => ({
      ...(await measureNewCluster(name, scale)),
      ...(await measureRestart(name)),
    })),
  ];
}

import type { ChildProcess } from "node:child_process";
import { mkdtemp, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import path from "node:path";
import { Client, credentials } from "@grpc/grpc-js";
import { formatConfigFile } from "../../../config/mprpcConfig.js";
import { KVMethods, MaintenanceMethods } from "../../../kvserver/api/etcd/gen/services.js";
import { freePorts } from "../../../lib/freePorts.js";
import { encodeMessage } from "../../../rpc/byteWriter.js";
import type { MethodDescriptor } from "../../../rpc/index.js";
import { retry, startProcess, stopProcess } from "./processes.js";

export const stores = [{ name: "mprpc-raft" }, { name: "etcd" }] as const;
export type StoreName = (typeof stores)[number]["name"];

export const host = "127.0.0.1";
export const clusterSize = 3;
const probeTimeoutMs = 1_000;
const callTimeoutMs = 30_000;
const maxStartMs = 600_000;

export interface ClusterNode {
  /** The port of the Raft peers. In mprpc-raft, the Clerk uses it too. */
  readonly port: number;
  readonly etcdPort: number;
  readonly command: readonly string[];
  child: ChildProcess;
}

type Ports = readonly Readonly<Record<"port" | "etcdPort" | "adminPort", number>>[];

async function prepareMprpcRaft(dir: string, ports: Ports): Promise<string[][]> {
  const file = path.join(dir, "nodes.conf");
  await writeFile(file, formatConfigFile(ports.map(({ port }) => ({ host, port }))));
  const command = [process.execPath, "dist/kvserver/main.js", "-f", file, "--data-dir", dir];
  return ports.map(({ etcdPort, adminPort }, id) =>
    command.concat(
      "-i",
      `${id}`,
      "--set",
      `etcdPort=${etcdPort}`,
      "--set",
      `adminPort=${adminPort}`,
    ),
  );
}

const toUrl = (port: number): string => `http://${host}:${port}`;

/** Returns the port through which the other nodes reach a node's `port`. */
export type RouteToPeer = (port: number) => Promise<number>;

async function prepareEtcd(dir: string, ports: Ports, route?: RouteToPeer): Promise<string[][]> {
  const peerUrls = await Promise.all(
    ports.map(async ({ port }) => toUrl((await route?.(port)) ?? port)),
  );
  return ports.map(({ port, etcdPort }, id) => [
    "etcd",
    `--name=m${id}`,
    `--data-dir=${path.join(dir, `m${id}`)}`,
    `--listen-client-urls=${toUrl(etcdPort)}`,
    `--advertise-client-urls=${toUrl(etcdPort)}`,
    `--listen-peer-urls=${toUrl(port)}`,
    `--initial-advertise-peer-urls=${peerUrls[id]}`,
    `--initial-cluster=${peerUrls.map((url, i) => `m${i}=${url}`).join(",")}`,
    `--quota-backend-bytes=${8 * 2 ** 30}`,
    "--log-level=error",
  ]);
}

/** A cluster of either store. Both are controlled through the etcd API, so that both are measured by the same code. */
export class Cluster {
  readonly name: StoreName;
  readonly nodes: readonly ClusterNode[];

  private constructor(name: StoreName, nodes: readonly ClusterNode[]) {
    this.name = name;
    this.nodes = nodes;
  }

  /** Starts an empty cluster, and resolves when every node serves reads. */
  static async start(name: StoreName, routeToEtcd?: RouteToPeer): Promise<Cluster> {
    const dir = await mkdtemp(path.join(tmpdir(), `${name}-`));
    const free = await freePorts(3 * clusterSize);
    const ports = free
      .splice(0, clusterSize)
      .map((port, id) => ({ port, etcdPort: free[id]!, adminPort: free[clusterSize + id]! }));
    const commands =
      name === "etcd"
        ? await prepareEtcd(dir, ports, routeToEtcd)
        : await prepareMprpcRaft(dir, ports);
    const nodes = commands.map((command, id) => ({
      ...ports[id]!,
      command,
      child: startProcess(command),
    }));
    await Promise.all(nodes.map(waitUntilServing));
    return new Cluster(name, nodes);
  }

  get pids(): number[] {
    return this.nodes.map(({ child }) => child.pid!);
  }

  /** Returns the leader, followed by the other nodes. */
  listLeaderFirst(): Promise<[ClusterNode, ClusterNode, ...ClusterNode[]]> {
    return retry(async () => {
      for (const node of this.nodes) {
        const { header, leader } = await withClient(node, (call) =>
          call(MaintenanceMethods.Status, {}, probeTimeoutMs),
        );
        const [follower, ...rest] = this.nodes.filter((other) => other !== node);
        if (header?.member_id === leader) return [node, follower!, ...rest];
      }
      throw new Error(`the ${this.name} cluster has no leader`);
    });
  }

  /** Kills the nodes and starts them again. Returns the time from the start until all of them serve reads, in ms. */
  async restart(nodes: readonly ClusterNode[]): Promise<number> {
    await Promise.all(nodes.map(({ child }) => stopProcess(child)));
    const startedAt = performance.now();
    for (const node of nodes) node.child = startProcess(node.command);
    await Promise.all(nodes.map(waitUntilServing));
    return performance.now() - startedAt;
  }

  async stop(): Promise<void> {
    await Promise.all(this.nodes.map(({ child }) => stopProcess(child)));
  }
}

type Call = <Req, Res>(
  method: MethodDescriptor<Req, Res>,
  request: Req,
  timeoutMs?: number,
) => Promise<Res>;

/** Lets `use` make unary calls to a node's etcd API, over a new connection. */
export async function withClient<T>(
  node: ClusterNode,
  use: (call: Call) => Promise<T>,
): Promise<T> {
  // With the shared pool, a client would inherit the reconnect backoff of an earlier one, which delays measurements.
  const client = new Client(`${host}:${node.etcdPort}`, credentials.createInsecure(), {
    "grpc.use_local_subchannel_pool": 1,
  });
  const call: Call = (method, request, timeoutMs = callTimeoutMs) =>
    new Promise((resolve, reject) => {
      client.makeUnaryRequest(
        `/${method.serviceFullName}/${method.name}`,
        () => encodeMessage(method.request, request),
        (bytes) => method.response.decode(bytes),
        request,
        { deadline: Date.now() + timeoutMs },
        (error, reply) => (error === null ? resolve(reply!) : reject(error)),
      );
    });
  try {
    return await use(call);
  } finally {
    client.close();
  }
}

function readKey(call: Call): Promise<unknown> {
  return call(KVMethods.Range, { key: Buffer.from("any") }, probeTimeoutMs);
}

/** A linearizable read succeeds only once the node has applied all committed entries. */
async function waitUntilServing(node: ClusterNode): Promise<void> {
  await retry(() => withClient(node, readKey), maxStartMs);
}

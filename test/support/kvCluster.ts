import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import path from "node:path";
import { formatConfigFile, MprpcConfig } from "../../config/index.js";
import { KvNode, type NodeConfig } from "../../kvserver/process/node.js";
import { placeIn } from "../../kvserver/process/place.js";
import { readSettings } from "../../kvserver/settings.js";
import { freePorts } from "./freePorts.js";
import { silentLogger } from "../../lib/logger.js";
import { kvServerRpcMethods, type raftKVRpcProctoc } from "../../proto/index.js";
import {
  Outcome,
  type KeepAliveReply,
  type KvReply,
  type ReadRequest,
  type WriteRequest,
} from "../../proto/keyValue.js";
import { keepAliveMethod, readMethod, writeMethod, type Init } from "../../proto/keyValueCodecs.js";
import { RaftRpcUtil } from "../../raft/raftRpcUtil.js";
import { ClusterKey } from "../../raft/transport/clusterKey.js";
import { RpcError, RpcStatus } from "../../rpc/api/status.js";
import { callUnary } from "../../rpc/api/stub.js";
import type { MethodDescriptor } from "../../rpc/api/service.js";
import { MprpcChannel } from "../../rpc/mprpcChannel.js";
import { eventually } from "./eventually.js";
import type { Address } from "./processCluster.js";

const lostLeader = (error: unknown): KvReply => {
  if (error instanceof RpcError && error.status === RpcStatus.UNAVAILABLE)
    return { outcome: Outcome.wrongLeader } as KvReply;
  throw error;
};

const deadAddress = { host: "127.0.0.1", port: 1 };

export const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);
export const text = (value: Uint8Array): string => new TextDecoder().decode(value);

/** Nodes in this process, called over real connections. */
export class KvCluster {
  readonly nodes: KvNode[] = [];
  readonly addresses: readonly Address[];
  readonly channels: MprpcChannel[];
  readonly dataDir: string;
  readonly #configs: readonly NodeConfig[];
  /** Such as "1>2". */
  readonly #cutLinks = new Set<string>();

  private constructor(dataDir: string, configs: readonly NodeConfig[]) {
    this.dataDir = dataDir;
    this.#configs = configs.map((config, from) => ({
      ...config,
      connect: (to, options) => {
        const addresses = (): Address[] =>
          this.#cutLinks.has(`${from}>${to}`) ? [deadAddress] : [this.addresses[to]!];
        return new RaftRpcUtil(to < configs.length ? { ...options, addresses } : options);
      },
    }));
    this.addresses = configs[0]!.place.nodes;
    this.channels = this.addresses.map((address) => new MprpcChannel(address));
  }

  /**
   * @param settings lines of the node list.
   * @param environments variables that set more for single nodes.
   * @param dataDir holds the nodes' directories already.
   */
  static async start(
    size: number,
    settings: readonly string[] = [],
    environments: readonly Record<string, string>[] = [],
    dataDir?: string,
  ): Promise<KvCluster> {
    const directory = dataDir ?? (await mkdtemp(path.join(tmpdir(), "kv-service-")));
    const addresses = (await freePorts(size)).map((port) => ({ host: "127.0.0.1", port }));
    const list = [formatConfigFile(addresses), ...settings, ""].join("\n");
    const nodeList = MprpcConfig.parse(list, "nodes.conf");
    const clusterKey = await ClusterKey.loadOrCreate(path.join(directory, "cluster.key"));
    const configs = addresses.map((_address, id) => ({
      place: placeIn(nodeList, id),
      dataDir: directory,
      newNode: "newCluster" as const,
      clusterKey,
      settings: readSettings(nodeList, environments[id]),
      log: silentLogger,
      version: "",
    }));
    const cluster = new KvCluster(directory, configs);
    await cluster.startAll();
    return cluster;
  }

  async startAll(): Promise<void> {
    const started = this.#configs.map((config) => KvNode.start(config));
    this.nodes.splice(0, Infinity, ...(await Promise.all(started)));
  }

  async stopAll(): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.stop()));
  }

  /** From now on node `from` can't connect to node `to`. The opposite direction still works. */
  cutLink(from: number, to: number): void {
    this.#cutLinks.add(`${from}>${to}`);
    this.nodes[from]!.reconnect();
  }

  async restart(id: number): Promise<void> {
    await this.nodes[id]!.stop();
    this.nodes[id] = await KvNode.start(this.#configs[id]!);
  }

  /** Starts the node `id`, which must not run, with the data and the cluster key in another folder. */
  async startIn(dataDir: string, id: number): Promise<void> {
    const clusterKey = await ClusterKey.load(path.join(dataDir, "cluster.key"));
    const config = { ...this.#configs[id]!, dataDir, clusterKey, newNode: "join" as const };
    this.nodes[id] = await KvNode.start(config);
  }

  async stop(): Promise<void> {
    for (const channel of this.channels) channel.close();
    await this.stopAll();
    await rm(this.dataDir, { recursive: true });
  }

  /** Waits until a node leads, and the cluster has `version`. */
  async leader(version = 2): Promise<number> {
    const id = await eventually("a leader", async () => {
      const leader = this.nodes.findIndex(({ raft }) => raft.getState().isLeader);
      return leader >= 0 && this.nodes[leader]!.raft.clusterVersion >= version ? [leader] : false;
    });
    return id[0]!;
  }

  /** Makes another node lead, and returns its id. */
  async changeLeader(): Promise<number> {
    const old = await this.leader();
    this.nodes[old]!.raft.transferLeadership();
    const next = await eventually("another leader", async () => {
      const leader = await this.leader();
      return leader !== old && [leader];
    });
    return next[0]!;
  }

  async call<Req, Res>(method: MethodDescriptor<Req, Res>, request: Req, node = -1): Promise<Res> {
    const to = node >= 0 ? node : await this.leader();
    return callUnary(this.channels[to]!, method, request);
  }

  /** A request with an id is repeated when its leader lost its office before the answer. */
  write(request: Init<WriteRequest>, node?: number): Promise<KvReply> {
    const ask = (to?: number): Promise<KvReply> => this.call(writeMethod, request, to);
    if (!request.requestId) return this.#ask(ask, node);
    return this.#ask((to) => ask(to).catch(lostLeader), node);
  }

  read(request: Init<ReadRequest>, node?: number): Promise<KvReply> {
    return this.#ask((to) => this.call(readMethod, request, to), node);
  }

  /** Without a `node`, asks the next leader if the first one has lost its office, as a Clerk does. */
  #ask(ask: (node?: number) => Promise<KvReply>, node?: number): Promise<KvReply> {
    if (node !== undefined) return ask(node);
    return eventually("an answer from the leader", async () => {
      const reply = await ask();
      return reply.outcome !== Outcome.wrongLeader && reply;
    });
  }

  keepAlive(lease: Uint8Array): Promise<KeepAliveReply> {
    return this.call(keepAliveMethod, { leases: [lease] });
  }

  status(node?: number): Promise<raftKVRpcProctoc.StatusReply> {
    return this.call(kvServerRpcMethods.Status, {}, node);
  }

  /** Undefined when the key does not exist. */
  async valueOf(key: string): Promise<string | undefined> {
    const { results } = await this.read({ reads: [{ key: bytes(key) }] });
    const entry = results[0]!.entries[0];
    return entry && text(entry.value);
  }
}

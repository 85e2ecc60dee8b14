import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { Clerk, type ClerkSettings } from "../clerk/index.js";
import { formatConfigFile, MprpcConfig } from "../config/index.js";
import { KvNode } from "../kvserver/process/node.js";
import { placeIn } from "../kvserver/process/place.js";
import { readSettings, type Settings } from "../kvserver/settings.js";
import { setAsyncDispose } from "../lib/asyncDispose.js";
import { freePorts } from "../lib/freePorts.js";
import { silentLogger, type Logger } from "../lib/logger.js";
import { checkOptionNames, type OptionNames } from "../lib/optionNames.js";
import { packageVersion } from "../lib/version.js";
import type { Raft } from "../raft/raft.js";
import { ClusterKey } from "../raft/transport/clusterKey.js";
import { CuttablePeer } from "./cuttablePeer.js";

export interface TestClusterOptions {
  /** Number of nodes. Default: 3. */
  readonly nodes?: number;
  /**
   * Node settings, such as `{ minElectionTimeoutMs: 100, maxElectionTimeoutMs: 200 }`. See `mprpc server --help` for
   * the full list.
   */
  readonly settings?: Readonly<Record<string, string | number>>;
  /** Receives the nodes' log output. Default: nothing is logged. */
  readonly log?: Logger;
}

const optionNames: OptionNames<TestClusterOptions> = { nodes: true, settings: true, log: true };

/**
 * WAL segments are small because each node zero-fills two at startup. The disk reserve is disabled so that tests still
 * run on a nearly full disk.
 */
const defaultSettings = { segmentBytes: 1024 * 1024, diskReserveBytes: 0, adminPort: 0 };
/** A generous bound: with a connected quorum, an election completes much sooner. */
const maxLeaderMs = 30_000;
const pollMs = 2;

/**
 * Starts an in-process cluster for application tests. Resolves once a leader has been elected.
 *
 *     const cluster = await startTestCluster();
 *     await cluster.clerk().put("x", "1");
 *     await cluster.close();
 *
 * @throws ConfigError for an unknown or out-of-range setting; TypeError for an unknown option.
 */
export function startTestCluster(options: TestClusterOptions = {}): Promise<TestCluster> {
  return TestCluster.create(options);
}

interface Common {
  readonly nodeList: MprpcConfig;
  readonly settings: Settings;
  readonly dataDir: string;
  readonly log: Logger;
}

/**
 * A cluster of real nodes that listen on loopback and store their data in a temporary directory. All nodes share the
 * test's process and event loop.
 */
export class TestCluster {
  declare readonly [Symbol.asyncDispose]: () => Promise<void>;
  readonly #common: Common;
  /** Indexed by node id; null while a node is stopped. */
  readonly #nodes: (KvNode | null)[];
  /** The latest start or stop of each node, used to serialize these operations. Never rejects. */
  readonly #changes: Promise<void>[];
  #closed: Promise<void> | null = null;
  readonly #clerks: Clerk[] = [];
  #cutOff: ReadonlySet<number> = new Set();

  static {
    setAsyncDispose(this.prototype, function () {
      return this.close();
    });
  }

  private constructor(common: Common) {
    this.#common = common;
    this.#nodes = common.nodeList.nodes.map(() => null);
    this.#changes = common.nodeList.nodes.map(() => Promise.resolve());
  }

  static async create(options: TestClusterOptions): Promise<TestCluster> {
    checkOptionNames("startTestCluster", options, optionNames);
    const { nodes = 3, log = silentLogger } = options;
    if (!Number.isInteger(nodes) || nodes < 1)
      throw new RangeError(`nodes is ${nodes}; it must be a positive integer`);
    const nodeList = await createConfigFile(nodes, { ...defaultSettings, ...options.settings });
    const settings = readSettings(nodeList);
    const dataDir = await mkdtemp(path.join(tmpdir(), "mprpc-test-cluster-"));
    const cluster = new TestCluster({ nodeList, settings, dataDir, log });
    try {
      await cluster.#startAll();
    } catch (error) {
      await cluster.close();
      throw error;
    }
    return cluster;
  }

  /** Creates a `Clerk` that is closed automatically with the cluster. */
  clerk(settings?: ClerkSettings): Clerk {
    const clerk = new Clerk(this.nodes, settings);
    this.#clerks.push(clerk);
    return clerk;
  }

  /** Node addresses, indexed by node id. */
  get nodes(): readonly { readonly host: string; readonly port: number }[] {
    return this.#common.nodeList.nodes;
  }

  /** Waits for a leader that is confirmed by a quorum, and returns its id. */
  async leader(): Promise<number> {
    const until = performance.now() + maxLeaderMs;
    while (performance.now() < until) {
      for (const [id, node] of this.#nodes.entries())
        if (node !== null && (await leads(node.raft))) return id;
      await sleep(pollMs);
    }
    throw new Error("the test cluster has no leader: too many nodes are stopped or partitioned");
  }

  /** Restarts a stopped node with its existing data. */
  start(id: number): Promise<void> {
    return this.#change(id, async () => {
      if (this.#closed !== null) throw new Error("the test cluster is closed");
      if (this.#nodes[id] !== null) throw new Error(`node ${id} is running`);
      this.#nodes[id] = await this.#startNode(id);
    });
  }

  /** Stops a node gracefully, like SIGTERM: a leader transfers leadership first. */
  stop(id: number): Promise<void> {
    return this.#change(id, async () => {
      const node = this.#nodes[id];
      this.#nodes[id] = null;
      await node?.stop();
    });
  }

  /**
   * Partitions the given nodes from the rest of the cluster. They stay connected to each other, and clients can still
   * reach every node. A second call replaces the previous partition.
   */
  cutOff(...ids: readonly number[]): void {
    for (const id of ids) this.#common.nodeList.mustHave(id);
    this.#cutOff = new Set(ids);
  }

  /** Heals the partition created by `cutOff`. */
  reconnect(): void {
    this.#cutOff = new Set();
  }

  /** Closes the Clerks, stops all nodes and deletes their data. Idempotent. */
  close(): Promise<void> {
    return (this.#closed ??= this.#close());
  }

  async #close(): Promise<void> {
    await Promise.all(this.#clerks.map((clerk) => clerk.close()));
    await Promise.all(this.#changes);
    // Stop Raft first, so that the leader does not attempt a leadership transfer.
    await Promise.all(this.#nodes.map(async (node) => node?.raft.stop()));
    await Promise.all(this.#nodes.map((_, id) => this.stop(id)));
    await rm(this.#common.dataDir, { recursive: true, force: true });
  }

  async #change(id: number, change: () => Promise<void>): Promise<void> {
    this.#common.nodeList.mustHave(id);
    const changed = this.#changes[id]!.then(change);
    this.#changes[id] = changed.catch(() => {});
    return changed;
  }

  async #startNode(id: number): Promise<KvNode> {
    const { nodeList, ...common } = this.#common;
    const node = await KvNode.start({
      ...common,
      place: placeIn(nodeList, id),
      newNode: "newCluster",
      clusterKey: await ClusterKey.loadOrCreate(path.join(common.dataDir, "cluster.key")),
      version: packageVersion(),
      connect: (to, options) =>
        new CuttablePeer(options, () => this.#cutOff.has(id) !== this.#cutOff.has(to)),
    });
    node.onFailure = (error) =>
      process.emitWarning(`node ${id} of the test cluster failed: ${error.message}`);
    return node;
  }

  /** Starts all nodes, and waits for a leader. */
  async #startAll(): Promise<void> {
    const started = await Promise.allSettled(this.#nodes.map((_, id) => this.start(id)));
    for (const result of started) if (result.status === "rejected") throw result.reason;
    // Trigger an election without waiting for the timeout. Term 0 has no leader, so sender -1 is accepted.
    this.#nodes[0]!.raft.timeoutNow({ type: "TimeoutNow", term: 0, from: -1 }, () => {});
    await this.leader();
  }
}

/** Returns whether a quorum confirms this node as leader and the cluster version is up to date. */
async function leads(raft: Raft): Promise<boolean> {
  if (raft.clusterVersion < raft.knownVersion) return false;
  return new Promise((resolve) => raft.readIndex((index) => resolve(index !== -1)));
}

/** @throws ConfigError for a malformed setting. */
async function createConfigFile(
  count: number,
  settings: Readonly<Record<string, string | number>>,
): Promise<MprpcConfig> {
  const nodes = (await freePorts(count)).map((port) => ({ host: "127.0.0.1", port }));
  const lines = Object.entries(settings).map(([key, value]) => `${key}=${value}\n`);
  return MprpcConfig.parse(
    formatConfigFile(nodes) + lines.join(""),
    "settings of startTestCluster",
  );
}

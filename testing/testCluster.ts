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
  /** How many nodes. Default: 3. */
  readonly nodes?: number;
  /**
   * Settings of the nodes, such as `{ minElectionTimeoutMs: 100, maxElectionTimeoutMs: 200 }`.
   * `mprpc server --help` lists them.
   */
  readonly settings?: Readonly<Record<string, string | number>>;
  /** Gets what the nodes log. Default: nothing is logged. */
  readonly log?: Logger;
}

const optionNames: OptionNames<TestClusterOptions> = { nodes: true, settings: true, log: true };

/**
 * Small files, because each node fills two with zeros when it starts. A developer's disk that is nearly
 * full must not stop the tests.
 */
const defaultSettings = { segmentBytes: 1024 * 1024, diskReserveBytes: 0, adminPort: 0 };
/** While a majority of the nodes runs and is connected, a leader is found much sooner. */
const maxLeaderMs = 30_000;
const pollMs = 2;

/**
 * Starts a cluster inside this process, for the tests of an application. When the promise resolves, the
 * cluster has a leader.
 *
 *     const cluster = await startTestCluster();
 *     await cluster.clerk().put("x", "1");
 *     await cluster.close();
 *
 * @throws ConfigError for a setting that does not exist or is out of range; TypeError for an unknown option.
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
 * Real nodes on loopback, with their data in a temporary folder. Only the processes are missing: all nodes
 * share the event loop of the test.
 */
export class TestCluster {
  declare readonly [Symbol.asyncDispose]: () => Promise<void>;
  readonly #common: Common;
  /** By id; null while a node is stopped. */
  readonly #nodes: (KvNode | null)[];
  /** By id: the last start or stop, for which the next one waits. Never rejects. */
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
      throw new RangeError(`nodes is ${nodes}; it must be a whole number from 1`);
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

  /** A new `Clerk`, which is closed with the cluster at the latest. */
  clerk(settings?: ClerkSettings): Clerk {
    const clerk = new Clerk(this.nodes, settings);
    this.#clerks.push(clerk);
    return clerk;
  }

  /** The addresses, in the order of the nodes' ids. */
  get nodes(): readonly { readonly host: string; readonly port: number }[] {
    return this.#common.nodeList.nodes;
  }

  /** The id of the leader. Waits until there is one that a majority follows. */
  async leader(): Promise<number> {
    const until = performance.now() + maxLeaderMs;
    while (performance.now() < until) {
      for (const [id, node] of this.#nodes.entries())
        if (node !== null && (await leads(node.raft))) return id;
      await sleep(pollMs);
    }
    throw new Error("the test cluster has no leader: too many nodes are stopped or cut off");
  }

  /** Starts a node that was stopped. It still has its data. */
  start(id: number): Promise<void> {
    return this.#change(id, async () => {
      if (this.#closed !== null) throw new Error("the test cluster is closed");
      if (this.#nodes[id] !== null) throw new Error(`node ${id} is running`);
      this.#nodes[id] = await this.#startNode(id);
    });
  }

  /** Stops a node as SIGTERM does: a leader first hands over to another node. */
  stop(id: number): Promise<void> {
    return this.#change(id, async () => {
      const node = this.#nodes[id];
      this.#nodes[id] = null;
      await node?.stop();
    });
  }

  /**
   * Cuts nodes off from all others. Between themselves they stay connected, and clients still reach every
   * node. A second call replaces the first.
   */
  cutOff(...ids: readonly number[]): void {
    for (const id of ids) this.#common.nodeList.mustHave(id);
    this.#cutOff = new Set(ids);
  }

  /** Connects all nodes again after `cutOff`. */
  reconnect(): void {
    this.#cutOff = new Set();
  }

  /** Closes the Clerks, stops all nodes and deletes their data. Safe to repeat. */
  close(): Promise<void> {
    return (this.#closed ??= this.#close());
  }

  async #close(): Promise<void> {
    await Promise.all(this.#clerks.map((clerk) => clerk.close()));
    await Promise.all(this.#changes);
    // A leader whose Raft is stopped doesn't try to hand over.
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
    // A new node would wait for an election timeout. In term 0 there is no leader, so -1 may send this.
    this.#nodes[0]!.raft.timeoutNow({ type: "TimeoutNow", term: 0, from: -1 }, () => {});
    await this.leader();
  }
}

/** Whether a majority has just confirmed that this node leads, and clients can use all that it knows. */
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

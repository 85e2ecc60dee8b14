import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { Clerk, getInternals, type ClerkSettings } from "../clerk/clerk.js";
import { formatConfigFile, MprpcConfig } from "../config/index.js";
import { createBootstrap } from "../cluster/node/nodeBootstrap.js";
import { startKvNode, type KvNode, type KvNodeConfig } from "../kvserver/kvNode.js";
import { readSettings, type Settings } from "../kvserver/settings.js";
import { encodeLeaseEntry } from "../kvserver/state/log/leaseEntry.js";
import { formatValue } from "../lib/errors.js";
import { freePorts } from "../lib/freePorts.js";
import { silentLogger, type Logger } from "../lib/logger.js";
import { checkOptionNames, type OptionNames } from "../lib/optionNames.js";
import { packageVersion } from "../lib/version.js";
import { ClusterKey } from "../raft/transport/clusterKey.js";
import { PartitionablePeer } from "./partitionablePeer.js";
import { NodeGroup } from "./nodeGroup.js";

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

/** Timestamps have 48 bits. This is about 4,400 years, and lets the clock keep running. */
const maxLogTimeMs = 2 ** 47;

const optionNames: OptionNames<TestClusterOptions> = { nodes: true, settings: true, log: true };

/**
 * WAL segments are small because each node zero-fills two at startup. The disk reserve is disabled so that tests still
 * run on a nearly full disk.
 */
export const defaultSettings = { segmentBytes: 1024 * 1024, diskReserveBytes: 0, adminPort: 0 };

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

interface SharedNodeOptions {
  readonly config: MprpcConfig;
  readonly settings: Settings;
  readonly dataDir: string;
  readonly log: Logger;
}

/**
 * A cluster of real nodes that listen on loopback and store their data in a temporary directory. All nodes share the
 * test's process and event loop.
 */
export class TestCluster extends NodeGroup<KvNode> {
  readonly #common: SharedNodeOptions;
  readonly #clerks: ReturnType<typeof getInternals>[] = [];
  /** The latest `advanceTime`, used to serialize them so that they add up. Never rejects. */
  #advanced = Promise.resolve();

  protected constructor(common: SharedNodeOptions) {
    super(common.config.nodes.length);
    this.#common = common;
    this.defer(() => rm(common.dataDir, { recursive: true, force: true }));
  }

  static async create(options: TestClusterOptions): Promise<TestCluster> {
    checkOptionNames("startTestCluster", options, optionNames);
    const { nodes = 3, log = silentLogger } = options;
    if (!Number.isInteger(nodes) || nodes < 1)
      throw new RangeError(`nodes must be a positive integer, not ${nodes}`);
    const config = await createConfigFile(nodes, { ...defaultSettings, ...options.settings });
    const settings = readSettings(config);
    const dataDir = await mkdtemp(path.join(tmpdir(), "mprpc-test-cluster-"));
    return new TestCluster({ config, settings, dataDir, log }).bootstrap();
  }

  /** Creates a `Clerk` that is closed automatically with the cluster. */
  clerk(settings?: ClerkSettings): Clerk {
    const clerk = this.closeFirst(new Clerk(this.nodes, settings));
    this.#clerks.push(getInternals(clerk));
    return clerk;
  }

  /**
   * Advances the clock that TTLs follow by `ms`, and resolves once the keys and leases that were due have expired.
   *
   *     await clerk.put("session", "ada", { ttlMs: 3_600_000 });
   *     await cluster.advanceTime(3_600_000);
   *     await clerk.get("session"); // undefined
   *
   * Clerks from `clerk()` keep their leases and locks, as if they had been renewing them. Other clients lose those that
   * were due, as if they had been paused. Timers and `Date` are not affected. Needs a quorum, and waits for a leader.
   * @throws RangeError unless `ms` is a non-negative integer that keeps the total below about 4,400 years.
   */
  async advanceTime(ms: number): Promise<void> {
    if (!Number.isInteger(ms) || ms < 0)
      throw new RangeError(`ms must be a non-negative integer, not ${formatValue(ms)}`);
    const advanced = this.#advanced.then(() => this.#advanceTime(ms));
    this.#advanced = advanced.catch(() => {});
    await advanced;
  }

  /** Node addresses, indexed by node ID. */
  get nodes(): readonly { readonly host: string; readonly port: number }[] {
    return this.#common.config.nodes;
  }

  protected async nodeConfig(id: number): Promise<KvNodeConfig> {
    const { config, ...common } = this.#common;
    return {
      ...common,
      bootstrap: createBootstrap(config, id),
      newNode: "join",
      clusterKey: await ClusterKey.loadOrCreate(path.join(common.dataDir, "cluster.key")),
      version: packageVersion(),
      connect: (to, options) => new PartitionablePeer(options, () => this.isPartitioned(id, to)),
    };
  }

  protected async startNode(id: number): Promise<KvNode> {
    const node = await startKvNode(await this.nodeConfig(id));
    node.onFailure = (error) =>
      process.emitWarning(`node ${id} of the test cluster failed: ${error.message}`);
    return node;
  }

  /** Also waits for the cluster version upgrade, which enables all client features. */
  protected override async isLeader(node: KvNode): Promise<boolean> {
    return node.raft.clusterVersion >= node.raft.knownVersion && super.isLeader(node);
  }

  /** Starts all nodes, and waits for a leader. Closes the cluster on failure. */
  protected async bootstrap(): Promise<this> {
    try {
      await Promise.all(this.nodes.map((_, id) => this.start(id)));
      await this.#connected();
      // Trigger an election without waiting for the timeout. Term 0 has no leader, so sender -1 is accepted.
      this.slots[0]!.raft.timeoutNow({ type: "TimeoutNow", term: 0, from: -1 }, () => {});
      await this.leader();
      return this;
    } catch (error) {
      await this.close();
      throw error;
    }
  }

  /**
   * Appends entries with a future timestamp directly to the leader's log, which no client can do. The clocks of all
   * nodes follow the log. The timestamp is absolute, so it is safe to append it again after a leader change.
   */
  async #advanceTime(ms: number): Promise<void> {
    let leader = await this.#appliedLeader();
    const targetMs = leader.server.machine.logTimeMs + ms;
    if (targetMs > maxLogTimeMs)
      throw new RangeError(`advancing by ${ms} ms would overflow the clock`);
    const until = performance.now() + this.maxLeaderMs;
    for (;;) {
      const { logTimeMs, leases } = leader.server.machine;
      if (logTimeMs >= targetMs && leases.nextDeadlineMs > targetMs) break;
      // An entry renews leases before it expires any.
      const renewed = this.#clerks.flatMap((clerk) => clerk.leases.ids);
      const { index } = leader.raft.start(encodeLeaseEntry(targetMs, renewed));
      if (index <= 0) {
        if (performance.now() > until)
          throw new Error("failed to advance time: the leader rejects new entries");
        await sleep(2);
      }
      leader = await this.#appliedLeader();
    }
    // A Clerk replaces its session before it expires, but can't know that it has. In an expired session, a write whose
    // first attempt is lost fails with SESSION_EXPIRED.
    for (const { calls } of this.#clerks) calls.discardSession();
  }

  /** Waits for a leader that has applied all entries that it has now. */
  async #appliedLeader(): Promise<KvNode> {
    for (;;) {
      const id = await this.leader();
      const node = this.slots[id];
      if (!node) continue;
      const { term, lastLogIndex } = node.raft.status();
      while (this.slots[id] === node && node.raft.term === term && (await this.isLeader(node))) {
        if (node.server.lastApplied >= lastLogIndex) return node;
        await sleep(2);
      }
    }
  }

  /** Waits until the cluster is bootstrapped, and node 0 has reached all of its peers. */
  async #connected(): Promise<void> {
    const { raft } = this.slots[0]!;
    const until = performance.now() + this.maxLeaderMs;
    while (performance.now() < until && raft.term === 0) {
      if (this.slots.every((node) => !node!.raft.isJoining)) {
        const problems = await Promise.all(this.nodes.map(async (_, id) => raft.probe(id)));
        if (!problems.some(Boolean)) return;
      }
      await sleep(2);
    }
  }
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

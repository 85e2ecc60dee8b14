import { setTimeout as sleep } from "node:timers/promises";
import { ConfigError, type Logger } from "../../config/index.js";
import { nativeVersion } from "../../raft/core/clusterVersions.js";
import type { WalPersister } from "../../raft/persister/walPersister.js";
import type { ClusterKey } from "../../raft/transport/clusterKey.js";
import { createCallErrorLogger } from "../../raft/transport/throttledLog.js";
import type { CppCluster } from "../../raft/cpp/cppCluster.js";
import { Peers } from "../../raft/transport/peers.js";
import { newAppendEntriesMethod } from "../../raft/transport/raftMethods.js";
import { Raft } from "../../raft/raft.js";
import type { RaftPeer } from "../../raft/raftPeer.js";
import type { RaftRpcUtilOptions } from "../../raft/raftRpcUtil.js";
import { RaftService } from "../../raft/raftService.js";
import { rpcDefaults } from "../../rpc/options.js";
import { RpcProvider, type ProviderLoad } from "../../rpc/rpcProvider.js";
import { traceService } from "../../rpc/tracing.js";
import { HealthService, ReflectionService } from "../../rpc/services/index.js";
import { createAuthenticator } from "../auth/authenticate.js";
import { mixedNoop } from "../../kvserver/requests/mixedCluster.js";
import { KvServer } from "../../kvserver/kvServer.js";
import { NodeAdmin } from "../admin/nodeAdmin.js";
import type { EtcdPort } from "../../kvserver/api/etcd/etcdPort.js";
import type { Settings } from "../../kvserver/settings.js";
import { BackupSchedule } from "../backup/backupSchedule.js";
import { NodeSecurity } from "./nodeSecurity.js";
import { openNodeStorage, type NodeStorage, type StorageConfig } from "./nodeStorage.js";
import { RemovedError } from "../process/storageExitCode.js";
import { isBoostOp } from "../../kvserver/state/cpp/boostOp.js";
import { platform } from "../../lib/platform.js";

/** Default of `maxRequestBytes` in a cluster with C++ nodes. */
const maxCppRequestBytes = 32 * 1024 * 1024 - 64 * 1024;
/** A C++ node connects at startup but may send its first request much later. */
const cppFirstRequestTimeoutMs = 60 * 60_000;
/** How long a removed node keeps serving the member list to connected clients before it exits. */
const removedNodeDrainMs = 8_000;

export interface NodeConfig extends StorageConfig {
  /** Admits peers on unencrypted connections. A getter supports key rotation; with null, such peers are rejected. */
  readonly clusterKey: ClusterKey | (() => ClusterKey) | null;
  /** The directory with this node's certificate, created by `mprpc cert node`. Default: none. */
  readonly certs?: string | undefined;
  /** Audit log for administrative changes and denied requests. Default: `log`. */
  readonly audit?: Logger;
  readonly version: string;
  /** Creates the stub for a peer. Default: a `RaftRpcUtil`. */
  readonly connect?: (node: number, options: RaftRpcUtilOptions) => RaftPeer;
}

/** The highest cluster version that this binary supports. See docs/upgrading.md for when to increase it. */
export const knownVersion: number = nativeVersion;
/** Maximum time that a stopping leader waits for the leadership transfer. */
const maxHandoverMs = 500;
/** C++ nodes send all of a follower's missing entries in one request, so they need higher limits. */
const cppConnections = {
  maxRequestBytes: maxCppRequestBytes,
  maxRequestFields: 1_000_000,
  maxTotalRequestBytes: 32 * maxCppRequestBytes,
  firstRequestTimeoutMs: cppFirstRequestTimeoutMs,
};
const drainPollMs = 50;
/** Grace period for in-flight calls at shutdown. */
const closeGraceMs = 1_000;

/** A complete node: storage, Raft, the key-value service and the RPC server. */
export class KvNode {
  readonly raft: Raft;
  readonly kvServer: KvServer;
  readonly #provider: RpcProvider;
  readonly #persister: WalPersister;
  #peers: Peers | null = null;
  #admin: NodeAdmin | null = null;
  #backups: BackupSchedule | null = null;
  #etcdPort: EtcdPort | null = null;
  readonly #health = new HealthService();
  #stopping: Promise<void> | null = null;
  #onFailure: ((error: Error) => void) | null = null;
  /** A failure that happened before `onFailure` was set. */
  #earlyFailure: Error | null = null;

  private constructor(
    raft: Raft,
    kvServer: KvServer,
    provider: RpcProvider,
    persister: WalPersister,
  ) {
    this.raft = raft;
    this.kvServer = kvServer;
    this.#provider = provider;
    this.#persister = persister;
    raft.onFailure = (error) => this.#fail(error);
    kvServer.onFailure = (error) => this.#fail(error);
  }

  /**
   * Recovers the node's state and starts serving.
   * @throws StorageError if the data directory can't be used, RpcError if the port can't be opened, ConfigError if the
   *   cluster key or a certificate is missing.
   */
  static async start(config: NodeConfig): Promise<KvNode> {
    const { bootstrap, settings, log, version } = config;
    const { members: listed, source } = bootstrap;
    if (config.clusterKey === null && config.certs === undefined && listed.members.length > 1)
      throw new ConfigError(source.name, 0, "a multi-node cluster requires a cluster key");
    const security = new NodeSecurity(config);
    const address = await security.address();
    const storage = await openNodeStorage(config, security.certificateId);
    const { persister, initialMembers: members } = storage;
    const cppCluster = settings.kv.commandCodec === "boost" ? await loadCppCluster(config) : null;
    const raft = new Raft({
      options: settings.raft,
      log,
      members,
      connect: (member) => node.#peers!.connect(member.id),
      ...(cppCluster === null
        ? { knownVersion }
        : { noop: mixedNoop, peerPolicy: cppCluster.policy }),
    });
    const kvServer = new KvServer({
      raft,
      persister,
      options: settings.kv,
      log,
      audit: config.audit ?? log,
      version,
      security: () => security.status(),
      // A node in C++-compatible mode serves without a cluster ID.
      waitingFor: (): string =>
        node.#peers?.directory.isCppCompatible === false ? node.#peers.waitingFor : "",
    });
    const tls = security.serverTls;
    const provider = new RpcProvider({
      ...(tls && { tls }),
      ...(cppCluster === null ? {} : cppConnections),
      ...settings.rpc,
      maxConnections: getMaxConnections(settings, log),
      authenticate: createAuthenticator(kvServer.access),
      onError: createCallErrorLogger(log, "RPC handler failed"),
    });
    const node = new KvNode(raft, kvServer, provider, persister);
    try {
      await node.#serve(config, storage, security, address, cppCluster);
    } catch (error) {
      await node.stop();
      throw error;
    }
    return node;
  }

  /** Called on a fatal error, including one that occurred before the handler was set. The process should then exit. */
  set onFailure(handler: (error: Error) => void) {
    this.#onFailure = handler;
    if (this.#earlyFailure !== null) handler(this.#earlyFailure);
    this.#earlyFailure = null;
  }

  #fail(error: Error): void {
    if (this.#onFailure === null) this.#earlyFailure ??= error;
    else this.#onFailure(error);
  }

  /**
   * Keeps serving briefly after removal, so that a Clerk that knows only this node can discover the current members.
   */
  async #drainAndFail(error: RemovedError): Promise<void> {
    this.#health.shutdown();
    this.kvServer.watches.stop();
    const deadline = performance.now() + removedNodeDrainMs;
    while (this.#provider.clients > 0 && this.#stopping === null && performance.now() < deadline)
      await sleep(drainPollMs);
    this.#fail(error);
  }

  /** The admin port, or null if the admin server is not listening. */
  get adminPort(): number | null {
    return this.#admin?.port ?? null;
  }

  /** Shuts down gracefully: transfers leadership, drains in-flight requests and releases all resources. */
  async stop(): Promise<void> {
    this.#stopping ??= this.#shutDown();
    return this.#stopping;
  }

  /** Reconnects to all peers after a cluster key has been revoked. */
  reconnect(): void {
    if (this.#stopping === null) this.#peers?.reconnect();
  }

  async #serve(
    config: NodeConfig,
    storage: NodeStorage,
    security: NodeSecurity,
    address: string,
    cppCluster: CppCluster | null,
  ): Promise<void> {
    const { bootstrap, settings, clusterKey: key, version, log, connect } = config;
    const { id: me } = bootstrap;
    const { raft } = this;
    const { dataLimit } = this.kvServer;
    const { rpc, raft: raftOptions } = settings;
    const options = { rpc, raft: raftOptions, appendEntries: newAppendEntriesMethod(), log };
    const peers = new Peers({
      ...storage,
      me,
      key,
      raft,
      listed: bootstrap.members,
      addresses: bootstrap.addresses,
      seeds: bootstrap.seeds,
      clusterId: settings.node.clusterId || undefined,
      certificateId: security.certificateId,
      readRevocationList: security.readRevocationList,
      options: { ...options, tls: security.clientTls },
      connect,
      version,
      dataLimit,
      log,
      onRemoved: () => {
        log.warn({ node: me }, "this node was removed from the cluster, and is shutting down");
        void this.#drainAndFail(new RemovedError(me, config.dataDir));
      },
      onFailure: (error) => this.#fail(error),
    });
    this.#peers = peers;
    this.#provider.notifyService(cppCluster?.raftService(raft, log) ?? new RaftService(raft, log));
    this.#provider.notifyService(peers.handshake);
    for (const service of this.kvServer.services)
      this.#provider.notifyService(traceService(service));
    this.#provider.notifyService(this.#health);
    this.#provider.notifyService(new ReflectionService(this.#provider));
    // Listen first, so that a port conflict fails the startup before any peer is contacted.
    await this.#provider.run(address, bootstrap.port);
    const createStub = (id: number): RaftPeer | null => {
      if (id === me || peers.directory.find(id) === undefined) return null;
      return cppCluster?.peer(id, peers.handshake, options, isBoostOp, log) ?? peers.connect(id);
    };
    raft.onMembers = () => {
      peers.followLog();
      dataLimit.retainMembers(new Set(raft.members.members.map(({ id }) => id)));
    };
    raft.init(
      Array.from({ length: peers.directory.committed.nextId }, (_, id) => createStub(id)),
      me,
      this.#persister,
      this.kvServer.applyChan,
    );
    if (cppCluster !== null) return;
    peers.start();
    this.#backups = new BackupSchedule({
      options: settings.node,
      raft,
      persister: this.#persister,
      maintenance: this.kvServer.maintenance,
      log,
    });
    // The admin server is disabled in clusters with C++ nodes, which can't report their status.
    await this.#openAdmin(config, security);
    if (settings.node.etcdPort) await this.#openEtcdPort(config, security, peers);
  }

  /** Request statistics, summed over the RPC port and the etcd port. */
  get #load(): ProviderLoad {
    const [{ load }, etcd] = [this.#provider, this.#etcdPort?.provider.load];
    if (etcd === undefined) return load;
    return {
      clients: [...load.clients, ...etcd.clients],
      receivedBytes: load.receivedBytes + etcd.receivedBytes,
      sentBytes: load.sentBytes + etcd.sentBytes,
      rejected: load.rejected + etcd.rejected,
      methods: [...load.methods, ...etcd.methods],
    };
  }

  /** Opens the etcd port. Its code is loaded lazily, because most clusters don't use it. */
  async #openEtcdPort(
    { bootstrap, settings, log }: NodeConfig,
    security: NodeSecurity,
    { directory }: Peers,
  ): Promise<void> {
    const { openEtcdPort } = await import("../../kvserver/api/etcd/etcdPort.js");
    this.#etcdPort = await openEtcdPort({
      options: settings.node,
      rpc: settings.rpc,
      nodeProvider: this.#provider,
      security,
      log,
      raft: this.raft,
      kvServer: this.kvServer,
      getSecret: () => directory.secret,
      nodePort: bootstrap.port,
    });
  }

  async #openAdmin(
    { bootstrap, settings, log }: NodeConfig,
    security: NodeSecurity,
  ): Promise<void> {
    this.#admin = new NodeAdmin({
      options: settings.node,
      port: bootstrap.port,
      raft: this.raft,
      kvServer: this.kvServer,
      persister: this.#persister,
      provider: this.#provider,
      load: () => this.#load,
      security,
      log,
    });
    await this.#admin.listen();
  }

  async #shutDown(): Promise<void> {
    this.#health.shutdown();
    await this.#admin?.stop();
    await this.#backups?.stop();
    await this.#transferLeadership();
    this.kvServer.watches.stop();
    await this.#etcdPort?.server.close(closeGraceMs);
    await this.#provider.close(closeGraceMs);
    await this.raft.stop();
    await this.#peers?.stop();
    await this.kvServer.stop();
    await this.#persister.close();
  }

  /**
   * Transfers leadership, so that the cluster need not wait for an election timeout. Waits until the new leader is
   * known (to redirect clients) and has committed an entry (which is faster with this node's acknowledgment).
   */
  async #transferLeadership(): Promise<void> {
    const { raft } = this;
    if (!raft.transferLeadership()) return;
    const until = performance.now() + maxHandoverMs;
    while (!raft.followsSettledLeader && performance.now() < until) await sleep(2);
  }
}

/** File descriptors reserved for the WAL, snapshots and peer connections. */
const reservedFileDescriptors = 256;

/** Caps the connection limit to the available file descriptors, because running out of them is fatal for storage. */
export function capConnections(wanted: number, maxFiles: number): number {
  const kept = Math.min(reservedFileDescriptors, Math.ceil(maxFiles / 2));
  return Math.max(1, Math.min(wanted, maxFiles - kept));
}

function getMaxConnections({ rpc }: Settings, log: Logger): number {
  const wanted = rpc.maxConnections ?? rpcDefaults.maxConnections;
  const maxFiles = platform.maxOpenFiles();
  const maxConnections = capConnections(wanted, maxFiles);
  if (maxConnections < wanted)
    log.warn({ maxFiles, maxConnections }, "connection limit reduced to fit ulimit -n");
  return maxConnections;
}

/** Lazily loads the C++ compatibility code, which native clusters don't need. */
async function loadCppCluster({ bootstrap, settings }: NodeConfig): Promise<CppCluster> {
  const { CppCluster } = await import("../../raft/cpp/cppCluster.js");
  return CppCluster.of(bootstrap.nodes, settings.node.cppSourceAddresses);
}

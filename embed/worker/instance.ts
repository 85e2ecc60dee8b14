import type { Socket } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { knownVersion } from "../../cluster/node/peerMode.js";
import { ClusterNode } from "../../cluster/node/clusterNode.js";
import { joinCluster } from "../../cluster/node/join.js";
import type { NodeBootstrap } from "../../cluster/node/nodeBootstrap.js";
import { NodeSecurity } from "../../cluster/node/nodeSecurity.js";
import type { StartMode } from "../../cluster/node/nodeStorage.js";
import { Supervisor } from "../../cluster/node/supervisor.js";
import type { NodeSettings } from "../../cluster/settings.js";
import { parseAddress, getWildcardHost, isLoopbackHost } from "../../lib/address.js";
import { ConfigError } from "../../lib/configError.js";
import { silentLogger, type Logger } from "../../lib/logger.js";
import { packageVersion } from "../../lib/version.js";
import { firstMembers } from "../../raft/core/index.js";
import { nodeFs } from "../../lib/nodeFs.js";
import { NodeHandshake } from "../../raft/handshake/nodeHandshake.js";
import type { ServerAddress } from "../../rpc/index.js";
import type { RpcProvider } from "../../rpc/rpcProvider.js";
import type { NetworkOptions, WorkerOptions } from "../options.js";
import type { EmbeddedApplication } from "./embeddedApplication.js";
import {
  checkOneCluster,
  checkStoredMember,
  discardEmptyNode,
  findClusters,
  findOwnId,
  readStoredMember,
  type Sighting,
} from "./discovery.js";

export interface InstanceOwner {
  readonly log: Logger;
  /** Called when the node's ID or its leader may have changed. */
  onRole(id: number, leader: number | undefined): void;
  onSplitBrain(error: Error): void;
  onFailure(error: Error): void;
}

/** Interval between probes of the peers, which doubles with each round. */
const minProbeMs = 250;
const maxProbeMs = 2_000;
/** See `EmbedOptions.settings`. */
const defaultSettings = {
  // The server's default, the node's port + 1000, may well be the application's own port.
  adminPort: "0",
  // Leaves most file descriptors to the application.
  maxConnections: "1024",
};
/** Heartbeats account for most of the CPU time of an idle node. */
const defaultHeartbeat = { heartbeatMs: "100" };

/**
 * The node of one application instance. With an empty directory, it can't know its ID until it has reached a peer, which
 * may start much later. It therefore runs under a provisional ID, its position in `peers`, until it has a cluster:
 *
 *     all peers are running and empty ───────────► they bootstrap a cluster with these IDs
 *     a leader lists this address as member N ───► restart as N, which the leader admits like any empty member
 *     a leader does not list this address ───────► join, and restart with the new ID
 *
 * A bootstrap needs every peer to be empty, so it can't fork a cluster that one of them belongs to.
 */
export class Instance {
  readonly #options: WorkerOptions;
  readonly #embedded: EmbeddedApplication;
  readonly #owner: InstanceOwner;
  readonly #settings: NodeSettings;
  readonly #site: Pick<NodeBootstrap, "host" | "port" | "source">;
  readonly #security: NodeSecurity;
  readonly #others: readonly string[];
  #supervisor: Supervisor | null = null;
  #local: RpcProvider | undefined;
  #isStopping = false;

  /** @throws ConfigError */
  constructor(options: WorkerOptions, embedded: EmbeddedApplication, owner: InstanceOwner) {
    const { network } = options;
    this.#options = options;
    this.#embedded = embedded;
    this.#owner = owner;
    const settings = (this.#settings = readSettings(options, embedded));
    const bootstrap = { ...getListenAddress(network), source: { name: "listen", line: 0 } };
    this.#site = bootstrap;
    this.#security = new NodeSecurity({ ...options, bootstrap, settings, log: silentLogger });
    this.#others = network?.peers.filter((peer) => peer !== network.address) ?? [];
  }

  /** Undefined while the node restarts. */
  get node(): ClusterNode | undefined {
    const node = this.#supervisor?.node;
    return node?.raft.isRunning === true ? node : undefined;
  }

  /** The directory stays locked until the thread exits. */
  async start(): Promise<void> {
    const { dataDir, network } = this.#options;
    await nodeFs.makeDirectory(dataDir);
    await nodeFs.lock(dataDir);
    const stored = await readStoredMember(dataDir);
    if (stored?.members) {
      const { id, members } = stored;
      checkStoredMember(id, members, this.#options);
      await this.#run(id);
    } else {
      const id = network?.peers.indexOf(network.address) ?? 0;
      if (stored !== null && stored.id !== id) await discardEmptyNode(dataDir, stored.id);
      const addresses = network?.peers.map((peer) => [peer]) ?? [[]];
      await this.#run(id, firstMembers(addresses.map((it, at) => ({ id: at, addresses: it }))));
    }
    if (this.#others.length > 0)
      this.#followPeers().catch((error: Error) => this.#owner.onFailure(error));
  }

  /** Serves a connection from the application's thread. While the node restarts, the client has to retry. */
  accept(socket: Socket): void {
    if (this.#local === undefined) socket.destroy();
    else this.#local.accept(socket);
  }

  /** Does not wait for a start or a join in progress. Ending the thread interrupts it, which is as safe as a crash. */
  async stop(): Promise<void> {
    this.#isStopping = true;
    await this.#supervisor?.stop();
  }

  /** @param listed the members with which the node may bootstrap a cluster. */
  async #run(id: number, listed = firstMembers([])): Promise<void> {
    const { log } = this.#owner;
    const rebuild = (cause: Error): Promise<ClusterNode> => {
      log.error({ node: id }, `node ${id} is rebuilding from its peers: ${cause.message}`);
      return this.#startNode(id, firstMembers([]), "rebuild");
    };
    this.#supervisor = new Supervisor(await this.#startNode(id, listed, "join"), {
      rebuild: this.#embedded.canRebuild ? rebuild : undefined,
      onFailure: (error) => this.#owner.onFailure(error),
    });
  }

  async #startNode(
    id: number,
    members: NodeBootstrap["members"],
    newNode: StartMode,
  ): Promise<ClusterNode> {
    const { dataDir, network, secret, certs } = this.#options;
    const [settings, { log }] = [this.#settings, this.#owner];
    void this.#local?.close(0);
    this.#local = undefined;
    const addresses = network === null ? [] : [network.address];
    // A node that may bootstrap already probes its peers, as members.
    const seeds = members.members.length > 0 ? [] : this.#seeds;
    const bootstrap = { ...this.#site, id, addresses, members, seeds, nodes: [] };
    const fixed = {
      version: packageVersion(),
      isEmbedded: true,
      onSplitBrain: (error: Error) => this.#owner.onSplitBrain(error),
    };
    const node = await ClusterNode.start(
      { ...fixed, bootstrap, dataDir, newNode, secret, certs, settings, log },
      this.#embedded.application,
    );
    this.#local = this.#embedded.createLocalProvider?.(node.server, settings);
    const { raft } = node;
    const { onSoftState } = raft;
    const report = (): void => this.#owner.onRole(id, raft.leaderId);
    raft.onSoftState = (state) => {
      onSoftState(state);
      report();
    };
    report();
    log.info({ node: id, address: network?.address }, `node ${id} is serving`);
    return node;
  }

  get #seeds(): ServerAddress[] {
    return this.#others.map((address) => parseAddress(address)!);
  }

  /** Probes the peers until the node is in a cluster. */
  async #followPeers(): Promise<void> {
    for (let waitMs = minProbeMs; !this.#isStopping; waitMs = Math.min(2 * waitMs, maxProbeMs)) {
      const isWaiting = (): boolean => this.node?.raft.committedMembers.clusterId === undefined;
      // Wait first, because a bootstrap needs no probe.
      await sleep(waitMs);
      if (!isWaiting()) return;
      const sightings = await this.#probe();
      const raft = this.node?.raft;
      if (raft !== undefined && isWaiting() && !this.#isStopping) {
        checkOneCluster(sightings);
        // Only a leader's list is current, and only a leader can admit this node.
        const leader = sightings.find(({ list }) => list.leader === list.reported_by);
        if (leader !== undefined) await this.#enter(raft.id, leader);
      }
    }
  }

  async #probe(): Promise<Sighting[]> {
    const { clientTls: tls, readRevocationList } = this.#security;
    const { clusterId: expected } = this.#settings.node;
    const handshake = new NodeHandshake({
      me: -1,
      application: this.#embedded.application.name,
      knownVersion,
      onPeer({ certificateId = "" }) {
        if (readRevocationList().has(certificateId)) throw new Error("revoked certificate");
      },
    });
    const credentials = handshake.credentialsFor(null);
    const sightings = await findClusters(this.#others, { credentials, ...(tls && { tls }) });
    return sightings.filter(({ list }) => !expected || list.cluster_id === expected);
  }

  /** Restarts a node without a cluster under the ID that it has in the leader's cluster. */
  async #enter(provisionalId: number, { list }: Sighting): Promise<void> {
    const { dataDir, network } = this.#options;
    const id = findOwnId(list, network!.address, this.#security.certificateId);
    if (id === provisionalId) return;
    await this.#supervisor!.stop();
    // The node may have been admitted while it was stopping.
    if ((await readStoredMember(dataDir))?.members) return this.#run(provisionalId);
    await discardEmptyNode(dataDir, provisionalId);
    return this.#run(id ?? (await this.#join()));
  }

  /** Returns the ID of the new member. */
  async #join(): Promise<number> {
    const { dataDir, network, secret, certs } = this.#options;
    const { host, port } = this.#site;
    const { application } = this.#embedded;
    const [settings, { log }, version] = [this.#settings, this.#owner, packageVersion()];
    const { bootstrap } = await joinCluster(
      {
        seeds: this.#seeds,
        listen: { host, port },
        advertise: [network!.address],
        staysLearner: false,
        replaces: undefined,
      },
      { application, dataDir, secret, certs, settings, version, log },
    );
    return bootstrap.id;
  }
}

function readSettings(
  { settings, network }: WorkerOptions,
  embedded: EmbeddedApplication,
): NodeSettings {
  const hasOwnTiming = Object.hasOwn(settings, "minElectionTimeoutMs");
  const values = { ...defaultSettings, ...(!hasOwnTiming && defaultHeartbeat), ...settings };
  const options = new Map(
    Object.entries(values).map(([name, value]) => [name, { value, line: 0 }]),
  );
  const result = embedded.readSettings({ fileName: "settings", options });
  const derived = Object.keys(settings).find(
    (name) => name.endsWith("Port") && settings[name] === "-1",
  );
  if (network === null && derived !== undefined)
    throw new ConfigError(
      "settings",
      0,
      `${derived}=-1 requires an address: specify a port instead`,
    );
  return result;
}

/** The own host name may not resolve yet, or may resolve to an address that is not local, as in a container. */
function getListenAddress(network: NetworkOptions | null): ServerAddress {
  if (network === null) return { host: "127.0.0.1", port: 0 };
  if (network.listen !== undefined) return network.listen;
  const { host, port } = parseAddress(network.address)!;
  return { host: isLoopbackHost(host) ? host : getWildcardHost(), port };
}

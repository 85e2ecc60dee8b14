import type { Logger } from "../../lib/logger.js";
import type { NodeHandshakeOptions } from "../../raft/raftRpcUtil/index.js";
import type { RpcProvider } from "../../rpc/rpcProvider.js";
import type { RpcService } from "../../rpc/service.js";
import type { RpcError } from "../../rpc/status.js";
import type { AdminExtension } from "../admin/extension.js";
import type { PageAddress } from "../admin/http/adminServer.js";
import type { MetricFamily } from "../admin/metrics.js";
import type { ReplicaServer, ReplicaServerConfig } from "../replicaServer.js";
import type { NodeSettings } from "../settings.js";
import type { StateFormat } from "../stateFormat.js";
import type { NodeSite } from "./nodeBootstrap.js";
import type { NodeSecurity, NodeSecurityOptions } from "./nodeSecurity.js";
import type { PeerMode } from "./peerMode.js";

/** What a `ClusterNode` runs: the key-value store, or another state machine. */
export interface Application<
  Server extends ReplicaServer = ReplicaServer,
  Settings extends NodeSettings = NodeSettings,
> {
  /** All members of a cluster must have the same name. */
  readonly name: string;
  createServer(config: ReplicaServerConfig<Settings["replica"]>): Server;
  /** Returns the server's defaults that depend on the machine or on the node's other settings. */
  getServerDefaults?(settings: Settings): Settings["replica"];
  /** Whether a diverged node may be rebuilt from its peers without an operator. Default: false. */
  readonly canRebuild?: boolean;
  /** For scheduled backups. Default: that of a custom state machine. */
  readonly stateFormat?: StateFormat;
  /** Returns a storage quota to agree on with the other members. */
  getStorageQuota?(server: Server): NonNullable<NodeHandshakeOptions["storageQuota"]> & {
    retainMembers(ids: ReadonlySet<number>): void;
  };
  /** Returns what the application adds to the admin port. */
  extendAdmin?(server: Server): AdminExtension;
  /** See `RpcProviderOptions.rejectUnknownService`. */
  rejectUnknownService?(name: string): RpcError | null;
  /** A second port for clients. */
  readonly extraPort?: ExtraPort<Server, Settings>;
  /** Default: `nativePeerMode`. @throws ConfigError if the mode can't be combined with the node's security. */
  choosePeerMode?(config: PeerModeConfig<Settings>): Promise<PeerMode>;
}

export type PeerModeConfig<Settings> = NodeSecurityOptions & {
  readonly bootstrap: NodeSite;
  readonly settings: Settings;
};

export interface ExtraPort<Server, Settings> {
  /** The name of the setting that selects the port, for error messages. */
  readonly setting: string;
  isEnabled(settings: Settings): boolean;
  /** Returns the address to listen on. @throws ConfigError if that would be unsafe. */
  resolve(settings: Settings, nodePort: number, security: NodeSecurity): Promise<PageAddress>;
  open(context: PortContext<Server, Settings>): Promise<OpenPort>;
}

export interface PortContext<Server, Settings> {
  readonly server: Server;
  readonly settings: Settings;
  /** The node's main port. */
  readonly nodePort: number;
  /** The provider on the node's main port. Both ports share its limits on connections, calls and memory. */
  readonly nodeProvider: RpcProvider;
  /** The node's gRPC health service. */
  readonly health: RpcService;
  /** See `Readiness.findProblem`. */
  readonly checkReady: () => Promise<string | null>;
  readonly security: NodeSecurity;
  /** Returns the membership secret, from which the members can derive shared keys. */
  readonly getSecret: () => string | undefined;
  /** Returns the node's metrics in the Prometheus text format. */
  readonly getMetrics: () => Promise<string>;
  readonly log: Logger;
}

export interface OpenPort {
  readonly provider: RpcProvider;
  readonly server: { close(graceMs: number): Promise<void> };
  /** Returns what the port adds to the node's metrics. */
  getMetrics(): MetricFamily[];
}

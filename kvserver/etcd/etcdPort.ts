import { lookup } from "node:dns/promises";
import { Calls } from "../../clerk/calls/calls.js";
import { NodeTable, type ClerkNode } from "../../clerk/calls/nodeTable.js";
import { clerkDefaults } from "../../clerk/options.js";
import { RaftServerRpcUtil } from "../../clerk/raftServerRpcUtil.js";
import { formatAddress, parseAddress } from "../../lib/address.js";
import { ConfigError } from "../../lib/configError.js";
import { realEnvironment } from "../../lib/environment.js";
import type { Logger } from "../../lib/logger.js";
import type { Raft } from "../../raft/raft.js";
import type { ClusterKey } from "../../raft/transport/clusterKey.js";
import { complaintsOfCalls } from "../../raft/transport/complaints.js";
import type { MethodDescriptor } from "../../rpc/api/service.js";
import { RpcStatus } from "../../rpc/api/status.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import { GrpcServer } from "../../rpc/grpc/index.js";
import { rpcDefaults, type RpcOptions } from "../../rpc/options.js";
import { traceService } from "../../rpc/tracing.js";
import { RpcProvider, type ProviderLoad } from "../../rpc/rpcProvider.js";
import { MprpcChannel, type MprpcChannelOptions } from "../../rpc/mprpcChannel.js";
import type { KvServer } from "../kvServer.js";
import { nodeDefaults, type NodeOptions } from "../options.js";
import type { NodeSecurity } from "../process/nodeSecurity.js";
import { AuthService } from "./authService.js";
import { ClusterService } from "./clusterService.js";
import { ElectionService } from "./electionService.js";
import { KvService } from "./kvService.js";
import { LeaderCheck } from "./leaderCheck.js";
import { LeaseService } from "./leaseService.js";
import { LocalNode } from "./localCalls.js";
import { LockService } from "./lockService.js";
import { MaintenanceService } from "./maintenanceService.js";
import { Store } from "./store.js";
import { Tokens } from "./tokens.js";
import { WatchService } from "./watchService.js";

export interface EtcdPortConfig {
  readonly options: Partial<NodeOptions>;
  readonly rpc: Partial<RpcOptions>;
  /** Serves the node's own port. The clients of both ports together must leave files for the log. */
  readonly nodeProvider: RpcProvider;
  readonly security: Pick<NodeSecurity, "serverTls" | "exposesDataAt">;
  readonly log: Logger;
  readonly raft: Raft;
  readonly kvServer: KvServer;
  readonly clusterKey: () => ClusterKey;
  /** Where other nodes reach this one. */
  readonly address: ClerkNode;
  /** How this node connects to the others. */
  readonly channel: Pick<MprpcChannelOptions, "tls" | "credentials">;
}

/** etcd's API on a port of its own. Everything it does for a client, it does with the key-value store. */
export class EtcdPort {
  readonly #config: EtcdPortConfig;
  readonly #calls: Calls;
  readonly #provider: RpcProvider;
  readonly #server: GrpcServer;

  private constructor(config: EtcdPortConfig) {
    this.#config = config;
    this.#calls = callsOf(config);
    const { raft, kvServer, clusterKey } = config;
    const tokens = new Tokens(clusterKey);
    const clientUrlOf = (address: string): string => this.#clientUrlOf(address);
    const { rpc, security, log } = config;
    const maxWatches = rpc.maxTotalCallsInFlight ?? rpcDefaults.maxTotalCallsInFlight;
    const store = new Store({
      raft,
      kvServer,
      calls: this.#calls,
      tokens,
      clientUrlOf,
      maxWatches,
    });
    const tls = security.serverTls;
    const provider = new RpcProvider({
      ...rpc,
      ...(tls && { tls }),
      onError: complaintsOfCalls(log, "a call of etcd's API failed"),
    });
    const services = [
      new KvService(store),
      new WatchService(store),
      new LeaseService(store),
      new ClusterService(store),
      new MaintenanceService(store),
      new AuthService(store, tokens),
      new LockService(store),
      new ElectionService(store),
    ];
    for (const service of services)
      provider.notifyService(traceService(new LeaderCheck(service, raft)));
    this.#provider = provider;
    this.#server = new GrpcServer(provider, { countsWith: config.nodeProvider });
  }

  get load(): ProviderLoad {
    return this.#provider.load;
  }

  /**
   * Opens the port that the settings name.
   * @throws RpcError when the port is in use, ConfigError when everybody on the network could read the data.
   */
  static async open(config: EtcdPortConfig): Promise<EtcdPort> {
    const { options, address, security, log, raft } = config;
    const { host, port } = await resolveEtcdAddress(options, address.port, security);
    const etcdPort = new EtcdPort(config);
    await etcdPort.#server.listen(host, port);
    const url = etcdPort.#clientUrl(host, port);
    log.info({ node: raft.id, url }, "clients of etcd can connect");
    return etcdPort;
  }

  async stop(graceMs: number): Promise<void> {
    await this.#server.close(graceMs);
    this.#calls.close();
  }

  /** Assumes that all nodes have the same setting as this one. */
  #clientUrlOf(address: string): string {
    const { host, port } = parseAddress(address)!;
    return this.#clientUrl(host, etcdPortOf(this.#config.options, port));
  }

  #clientUrl(host: string, port: number): string {
    const scheme = this.#config.security.serverTls === undefined ? "http" : "https";
    return `${scheme}://${formatAddress(host, port)}`;
  }
}

/**
 * The IP address and port on which a node whose own port is `nodePort` serves etcd's API.
 * @throws ConfigError when everybody on the network could read the data there.
 */
export async function resolveEtcdAddress(
  options: Partial<NodeOptions>,
  nodePort: number,
  security: EtcdPortConfig["security"],
): Promise<{ host: string; port: number }> {
  const { etcdHost } = { ...nodeDefaults, ...options };
  const { address: host } = await lookup(etcdHost);
  if (security.exposesDataAt(host)) {
    const problem = "everybody on that network could read and change the data";
    throw new ConfigError("etcdHost", 0, `${problem}: the node needs a certificate`);
  }
  return { host, port: etcdPortOf(options, nodePort) };
}

/** The port for etcd's clients of a node whose own port is `port`. */
function etcdPortOf(options: Partial<NodeOptions>, port: number): number {
  const { etcdPort } = { ...nodeDefaults, ...options };
  return etcdPort < 0 ? port + 2000 : etcdPort;
}

/**
 * When the cluster key changes, the leader refuses a connection that was authenticated with the old key, and closes it.
 * The next connection will work, so the call must be repeated instead of failing.
 */
class NodeChannel extends MprpcChannel {
  override callMethod<Req, Res>(
    method: MethodDescriptor<Req, Res>,
    controller: MprpcController,
    request: Req,
    done: (response: Res | null) => void,
  ): void {
    super.callMethod(method, controller, request, (response) => {
      if (controller.status === RpcStatus.UNAUTHENTICATED) {
        const text = controller.errorText();
        controller.clearFailure();
        controller.setFailed(text, RpcStatus.UNAVAILABLE);
      }
      done(response);
    });
  }
}

/** Calls the leader, in this process if it is this node. */
function callsOf({ kvServer, address, channel }: EtcdPortConfig): Calls {
  const ownAddress = formatAddress(address.host, address.port);
  const table = new NodeTable([address], (addresses) => {
    if (addresses()[0] === address) return new LocalNode(ownAddress, kvServer.services);
    const remote = new NodeChannel({ ...channel, addresses });
    return new RaftServerRpcUtil(() => formatAddress(remote.host, remote.port), remote);
  });
  return new Calls(table, clerkDefaults, rpcDefaults, realEnvironment);
}

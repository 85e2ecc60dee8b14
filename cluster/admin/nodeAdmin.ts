import { hostname } from "node:os";
import { formatAddress, parseAddress, isLoopback } from "../../lib/address.js";
import { getErrorMessage } from "../../lib/errors.js";
import type { Logger } from "../../lib/logger.js";
import type { Persister } from "../../raft/persister/persister.js";
import type { Raft } from "../../raft/raft.js";
import { ThrottledLog } from "../../rpc/throttledLog.js";
import { HttpError } from "../../rpc/http/httpError.js";
import type { ProviderLoad, RpcProvider } from "../../rpc/rpcProvider.js";
import type { TlsFiles } from "../../rpc/index.js";
import { nodeDefaults, type NodeOptions } from "../options.js";
import type { ReplicaServer } from "../replicaServer.js";
import type { AdminExtension } from "./extension.js";
import { AdminServer, type Handler } from "./http/adminServer.js";
import { buildOverview } from "./http/overview.js";
import { LoadMeter, type Activity } from "../status/loadMeter.js";
import type { Forecasts, Series, TimelineResponse } from "./apiTypes.js";
import { ClusterView } from "./clusterView.js";
import { requireFullStatus } from "./http/httpAuth.js";
import { Metrics } from "./metrics.js";
import { resolveAddress } from "../../lib/resolver.js";

export interface NodeAdminConfig {
  readonly options: Partial<NodeOptions>;
  /** The node's RPC port, from which the default admin port is derived. */
  readonly port: number;
  readonly raft: Raft;
  readonly replica: ReplicaServer;
  readonly persister: Persister;
  readonly provider: RpcProvider;
  /** Returns request statistics aggregated over all of the node's ports. */
  readonly load: () => ProviderLoad;
  /** See `Readiness.findProblem`. */
  readonly checkReady: () => Promise<string | null>;
  readonly security: {
    readonly files: TlsFiles | null;
    readonly isProtected: boolean;
    exposesDataAt(address: string): boolean;
  };
  readonly extension: AdminExtension | undefined;
  readonly log: Logger;
}

/** Collects this node's metrics, polls the status of its peers, and serves both on the admin port. */
export class NodeAdmin {
  readonly view: ClusterView;
  readonly #config: NodeAdminConfig;
  readonly metrics: Metrics;
  #server: AdminServer | null = null;

  constructor(config: NodeAdminConfig) {
    const { raft, replica, persister, provider, load, extension } = config;
    const { access } = replica;
    const getActivity = (): Activity => replica.getActivity();
    const getIndexes = () => ({
      committed: raft.status().commitIndex,
      applied: replica.state.lastCompleted,
    });
    const meter = new LoadMeter({
      raft,
      persister,
      provider,
      load,
      access,
      getActivity,
      getIndexes,
    });
    replica.load = () => meter.report;
    this.#config = config;
    const { clusterName = "", adminPort } = config.options;
    this.view = new ClusterView({ replica, meter, clusterName, isServed: adminPort !== 0 });
    this.metrics = new Metrics({
      raft,
      replica,
      persister,
      provider,
      load,
      view: this.view,
      extension,
    });
  }

  /** The admin port, or null if the admin server is not listening. */
  get port(): number | null {
    return this.#server?.port ?? null;
  }

  /** Opens the admin port. On failure, the node logs a warning and runs without the admin server. */
  async listen(): Promise<void> {
    const { options, log, security, replica, raft, extension } = this.#config;
    const { isProtected } = security;
    const warnings = new ThrottledLog((fields, text) => log.warn(fields, text));
    try {
      const resolved = await resolveAdminAddress(options, this.#config.port, security);
      if (resolved === null) return;
      const { host: address, port, tls = null } = resolved;
      const server = await AdminServer.start(
        {
          access: replica.access,
          hostNames: () => this.#hostNames(),
          isProtected,
          health: {
            "/livez": () => this.#live(),
            "/readyz": () => this.#ready(),
          },
          routes: this.#routes(),
          subscribe: (visitor, send) => {
            const sendNow = (): void =>
              send(buildOverview(this.view, visitor.statusDetail ?? "brief", extension));
            sendNow();
            return this.view.subscribe(sendNow);
          },
          tls,
          onError: (err) => warnings.add({ err }, "admin server error"),
        },
        address,
        port,
      );
      this.#server = server;
      const url = `${tls === null ? "http" : "https"}://${formatAddress(address, server.port)}/`;
      log.info({ node: raft.id, url }, "admin server is listening");
    } catch (error) {
      const { adminHost, port } = getAdminAddress(options, this.#config.port);
      const text = `admin server is disabled: can't listen on port ${port} of ${adminHost}: ${getErrorMessage(error)}`;
      log.warn({ node: raft.id }, text);
    }
  }

  async stop(): Promise<void> {
    this.view.stop();
    await this.#server?.stop();
  }

  #routes(): Record<string, Handler> {
    const { view } = this;
    const { extension } = this.#config;
    return {
      ...extension?.routes,
      "/metrics": withFullStatus(() => this.metrics.text()),
      "/api/overview": (_, { statusDetail }) =>
        buildOverview(view, statusDetail ?? "brief", extension),
      "/api/series": withFullStatus((): Series => ({ points: view.points })),
      "/api/timeline": withFullStatus((): TimelineResponse => ({
        events: view.timeline.events,
      })),
      "/api/forecast": withFullStatus((): Forecasts => ({
        forecasts: view.trends.forecasts(view.getLatest("full"), view.verdict("full").findings),
      })),
    };
  }

  #live(): string {
    if (this.#config.raft.isRunning) return "ok";
    throw new HttpError(503, "the node is stopping");
  }

  async #ready(): Promise<string> {
    const problem = await this.#config.checkReady();
    if (problem !== null) throw new HttpError(503, problem);
    return "ok";
  }

  /** Returns the host names that are accepted in the Host header. */
  #hostNames(): Set<string> {
    const { members } = this.#config.raft.members;
    const addresses = members.flatMap((member) => member.addresses);
    const names = addresses.map((address) => parseAddress(address)?.host ?? "");
    return new Set([hostname(), ...names].map((name) => name.toLowerCase()));
  }
}

/**
 * Returns where the admin server of a node with the RPC port `nodePort` listens, or null if it is disabled.
 * @throws Error if `adminHost` is unknown or unsafe.
 */
export async function resolveAdminAddress(
  options: Partial<NodeOptions>,
  nodePort: number,
  security: NodeAdminConfig["security"],
): Promise<{ host: string; port: number; tls: TlsFiles | undefined } | null> {
  const { adminHost, port } = getAdminAddress(options, nodePort);
  if (port === 0) return null;
  const host = await resolveAddress(adminHost);
  if (security.exposesDataAt(host))
    throw new Error(
      "it would expose the data to unauthenticated clients on that network. Configure a certificate for the node (browsers can't use a shared secret), or set adminHost=127.0.0.1 and use a tunnel",
    );
  return { host, port, tls: isLoopback(host) ? undefined : (security.files ?? undefined) };
}

function getAdminAddress(options: Partial<NodeOptions>, nodePort: number) {
  const { adminHost, adminPort } = { ...nodeDefaults, ...options };
  return { adminHost, port: adminPort < 0 ? nodePort + 1000 : adminPort };
}

function withFullStatus(respond: () => unknown): Handler {
  return (_, { statusDetail }) => {
    requireFullStatus(statusDetail);
    return respond();
  };
}

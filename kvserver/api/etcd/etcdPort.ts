import { dirname } from "node:path";
import type { PageAddress } from "../../../cluster/admin/http/adminServer.js";
import type { OpenPort, PortContext } from "../../../cluster/node/application.js";
import type { NodeSecurity } from "../../../cluster/node/nodeSecurity.js";
import { formatAddress, parseAddress } from "../../../lib/address.js";
import { MiB } from "../../../lib/bytes.js";
import { ConfigError } from "../../../lib/configError.js";
import { getErrorMessage } from "../../../lib/errors.js";
import { resolveAddress } from "../../../lib/resolver.js";
import { GrpcServer } from "../../../rpc/grpc/index.js";
import { TlsFiles, type ServerTlsOptions } from "../../../rpc/index.js";
import { RpcProvider } from "../../../rpc/rpcProvider.js";
import { createCallErrorLogger } from "../../../rpc/throttledLog.js";
import { readRevocationList } from "../../../rpc/tls/tlsDirectory.js";
import { checkCredentials } from "../../../rpc/tls/tlsFiles.js";
import { traceOwnService } from "../../../rpc/tracing.js";
import { kvNodeDefaults, type KvNodeOptions } from "../../options.js";
import type { FrontEndParts } from "../../requests/serviceParts.js";
import type { Settings } from "../../settings.js";
import { KeyValueService } from "../native/keyValueService.js";
import { AuthService } from "./authService.js";
import { createEtcdClassifier, Tokens } from "./authTokens.js";
import { Backend } from "./backend.js";
import { ClusterService } from "./etcdClusterService.js";
import { MaintenanceService } from "./etcdMaintenanceService.js";
import { getEtcdMetrics } from "./etcdMetrics.js";
import { createHttpPages } from "./httpPages.js";
import { httpRoutes } from "./httpRoutes.js";
import { KvService } from "./kvService.js";
import { LeaseService } from "./leaseService.js";
import { ElectionService, LockService } from "./lockServices.js";
import { withOutcomeErrors } from "./outcomeErrors.js";
import { WatchService } from "./watchService.js";
import { wrapService } from "./wrapService.js";

/**
 * etcd tolerates a client that is paused for two hours, and some clients never resume a watch whose connection was
 * closed. TCP still detects a host that has disappeared.
 */
const keepaliveTimeoutMs = 2 * 3_600_000;

/**
 * Serves the etcd API on a separate port, as a front end that translates onto `Store`. The port also serves the
 * `KeyValue` service to gRPC and Connect clients.
 * @throws RpcError if the port is in use, ConfigError if the address would expose the data to the network without TLS.
 */
export async function openEtcdPort(
  config: PortContext<FrontEndParts, Settings>,
): Promise<OpenPort> {
  const { server: kvServer, security, log } = config;
  const { node: options, rpc } = config.settings;
  const { raft } = kvServer;
  const { host, port, tls } = await resolveEtcdAddress(options, config.nodePort, security);
  const tokens = new Tokens(config.getSecret, options.etcdTokenLifetimeMs);
  const backend = new Backend(raft, kvServer);
  const scheme = tls === undefined ? "http" : "https";
  // Assumes that all nodes use the same `etcdPort` setting.
  const getClientUrl = (peerAddress: string): string => {
    const peer = parseAddress(peerAddress)!;
    return `${scheme}://${formatAddress({ host: peer.host, port: getEtcdPort(options, peer.port) })}`;
  };
  const getPeerUrl = (address: string): string =>
    `${security.certificateTls === undefined ? "http" : "https"}://${address}`;
  const provider = new RpcProvider({
    keepaliveTimeoutMs,
    ...rpc,
    // The store limits the results. A reply adds only their framing.
    maxReplyBytes: kvServer.options.maxResultBytes + MiB,
    ...(tls && { tls }),
    classifyCaller: createEtcdClassifier(kvServer.access, tokens, security.isProtected),
    sharesLimitsWith: config.nodeProvider,
    onError: createCallErrorLogger(log, "etcd API"),
  });
  const services = [
    new KvService(backend),
    new WatchService(backend),
    new LeaseService(backend),
    new ClusterService(backend, { getPeerUrl, getClientUrl }),
    new MaintenanceService(backend),
    new AuthService(backend, tokens),
    new LockService(backend),
    new ElectionService(backend),
  ];
  for (const service of services)
    provider.notifyService(traceOwnService(wrapService(service, backend)));
  const keyValue = new KeyValueService(kvServer, kvServer.store, true);
  provider.notifyService(traceOwnService(withOutcomeErrors(keyValue)));
  provider.notifyService(config.health);
  const pages = createHttpPages(backend, config.getMetrics, config.checkReady);
  const allowedOrigins = options.etcdCors ? options.etcdCors.split(",") : [];
  // Reject unknown names in JSON. Otherwise a misspelled DELETE would be a PUT, and misspelled comparisons would hold.
  const http = { routes: httpRoutes, pages, allowedOrigins, rejectUnknownFields: true };
  const server = new GrpcServer(provider, { http });
  await server.listen(host, port);
  const url = `${scheme}://${formatAddress({ host, port })}`;
  log.info({ node: raft.id, url }, "serving etcd API");
  return { provider, server, getMetrics: () => getEtcdMetrics(kvServer, provider.load) };
}

/**
 * Resolves the IP address and port of the etcd API for a node whose main port is `nodePort`.
 * @throws ConfigError if `etcdCertFile` is unusable, or if the address would expose the data to the network without TLS.
 */
export async function resolveEtcdAddress(
  options: Partial<KvNodeOptions>,
  nodePort: number,
  security: NodeSecurity,
): Promise<PageAddress> {
  const { etcdHost } = { ...kvNodeDefaults, ...options };
  const host = await resolveAddress(etcdHost);
  const tls = loadEtcdTls(options) ?? security.certificateTls;
  if (tls === undefined && security.exposesDataAt(host)) {
    const problem = "anyone on that network could read and modify the data";
    const advice =
      "set etcdCertFile and etcdKeyFile, or give the node a certificate (etcd clients can't use a shared secret), or trust the network with clientAccess=anyone";
    throw new ConfigError("etcdHost", 0, `${problem}; ${advice}`);
  }
  return { host, port: getEtcdPort(options, nodePort), tls };
}

/** Returns the etcd API port of a node whose main port is `port`. */
function getEtcdPort(options: Partial<KvNodeOptions>, port: number): number {
  const { etcdPort } = { ...kvNodeDefaults, ...options };
  return etcdPort < 0 ? port + 2000 : etcdPort;
}

/**
 * Returns the TLS options for the etcd port's own certificate; undefined without `etcdCertFile`. Its CA is trusted only on
 * that port, so it can't issue a member's certificate.
 * @throws ConfigError if a file is unreadable or invalid.
 */
function loadEtcdTls(options: Partial<KvNodeOptions>): ServerTlsOptions | undefined {
  const { etcdCertFile: cert, etcdKeyFile: key, etcdTrustedCaFile: ca } = options;
  if (!cert) return undefined;
  const files = new TlsFiles({ cert, key, ca: ca || undefined });
  try {
    checkCredentials(files.load(), files.paths);
  } catch (cause) {
    throw new ConfigError("etcd API", 0, getErrorMessage(cause), { cause });
  }
  // Client certificates are optional, because users can log in with a password instead.
  return {
    credentials: files,
    requestCert: Boolean(ca),
    rejectUnauthorized: false,
    ...(ca && { readRevokedKeys: () => readRevocationList(dirname(ca)) }),
  };
}

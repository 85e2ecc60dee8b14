import { parseHost } from "../lib/address.js";
import { MiB, TiB } from "../lib/bytes.js";
import { isClusterId } from "../lib/clusterId.js";
import {
  choice,
  count,
  duration,
  getDefaults,
  integer,
  optionalPath,
  text,
  type OptionValues,
} from "../lib/options.js";

/** Options of `ReplicaServer`, which does not validate them. */
export const replicaTable = {
  /** -1 disables snapshots, like `maxRaftState` in the C++ original. */
  snapshotLogBytes: {
    default: 16 * MiB,
    expected: `an integer from 1 to ${TiB}, or -1`,
    isValid: (value: unknown) => value === -1 || integer(1, 1, TiB).isValid(value),
    description:
      "Log growth that triggers a snapshot, provided that it is also at least the size of the previous snapshot. The log is replayed on restart. -1 disables snapshots.",
  },
  trailingEntries: integer(
    100_000,
    0,
    100_000_000,
    "Maximum number of log entries retained on disk after a snapshot, so that a slightly lagging follower can catch up from the log.",
  ),
  requestTimeoutMs: duration(
    7_000,
    "How long a request may wait for a leader, a quorum or the disk. A client's deadline can only shorten this.",
  ),
  stateCheckMs: duration(
    1_000,
    "Interval between hash checks, which compare the state across nodes, part by part, after it has changed.",
  ),
  clientAccess: choice<ClientAccess>(
    ["authenticated", "anonymous", "anyone"],
    "Which clients get in. authenticated: those with the secret, a client certificate or a login; on a node with neither a secret nor a certificate, local processes. anonymous: also those without credentials, over TLS or loopback; it can't be combined with a shared secret. anyone: whoever can reach a port, without credentials and even without TLS; this is the default with plaintextPeers. Once an administrator exists, every client must also be a user.",
  ),
};

/** The values of the setting `clientAccess`. @inline */
export type ClientAccess = "authenticated" | "anonymous" | "anyone";

export type ReplicaOptions = OptionValues<typeof replicaTable>;
export const replicaDefaults: ReplicaOptions = getDefaults(replicaTable);

export const listenHost = (help: string) =>
  text("127.0.0.1", "an IP address or host name", (host) => parseHost(host) !== null, help);

/** Options of `ClusterNode`. */
export const nodeTable = {
  plaintextPeers: choice<boolean>(
    [false, true],
    "Trust the network between the nodes: accept a peer without TLS, on any address. C++ nodes need this.",
  ),
  clusterId: text(
    "",
    "32 hexadecimal digits, as shown by npx mprpc-raft status",
    isClusterId,
    "The only cluster that the node may belong to. With this setting, a node that has lost its data never bootstraps a new cluster. A restore changes the ID.",
  ),
  clusterName: text(
    "",
    "1 to 64 printable characters",
    (name) => /^\P{C}{1,64}$/u.test(name),
    "A name such as production or staging, which the admin UI shows in its header and tab title. Without it, the UI shows the start of the cluster ID.",
  ),
  adminPort: integer(
    -1,
    -1,
    65_535,
    "Port of the admin UI and Prometheus metrics. -1 selects the node's port + 1000, and 0 disables it.",
  ),
  adminHost: listenHost(
    "Listen address of the admin UI. A non-loopback address requires a secret, a node certificate or clientAccess=anyone.",
  ),
  backupDir: optionalPath(
    "Directory for scheduled backups. Every node with this setting writes backups; to use a single node, set KV_BACKUP_DIR on that node only.",
  ),
  backupIntervalMinutes: integer(24 * 60, 1, 366 * 24 * 60, "Interval between scheduled backups."),
  maxBackups: count(7, "Number of scheduled backups retained per node."),
};

export type NodeOptions = OptionValues<typeof nodeTable>;
export const nodeDefaults: NodeOptions = getDefaults(nodeTable);

/** Default port of a node that joins without `--listen`. Matches node 0 in `nodes.conf`. */
export const defaultNodePort = 29_016;

/** Resolves the `adminPort` setting for a node with the RPC port `nodePort`. */
export function getAdminPort(adminPort: number, nodePort: number): number {
  return adminPort < 0 ? nodePort + 1000 : adminPort;
}

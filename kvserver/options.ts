import { parseHost, parseSubnets } from "../lib/address.js";
import { KiB, MiB } from "../lib/bytes.js";
import { isClusterId } from "../lib/clusterId.js";
import {
  choice,
  count,
  duration,
  getDefaults,
  integer,
  text,
  type OptionValues,
} from "../lib/options.js";

const TiB = 1024 * 1024 * MiB;

/** Options of `KvServer`, which does not validate them. */
export const kvTable = {
  /** -1 disables snapshots, like `maxRaftState` in the C++ original. */
  snapshotLogBytes: {
    default: 16 * MiB,
    expected: `an integer from 1 to ${TiB}, or -1`,
    isValid: (value: unknown) => value === -1 || integer(1, 1, TiB).isValid(value),
    description:
      "Log growth that triggers a snapshot, provided that it is also at least half the data size. The log is held in memory and replayed on restart. -1 disables snapshots.",
  },
  /** If entries average 32 KiB or more, a snapshot is deferred until the log reaches twice the state size or this limit. */
  maxSnapshotLogBytes: 256 * MiB,
  trailingEntries: integer(
    10_000,
    0,
    100_000_000,
    "Number of log entries retained after a snapshot, so that a slightly lagging follower can catch up from the log.",
  ),
  maxDataBytes: integer(
    0,
    0,
    TiB,
    "Storage quota. Above it, writes that add data are rejected. Each entry is charged its key and value size plus 128 bytes. The lowest quota of all nodes applies. 0 selects half of the machine's memory.",
  ),
  maxKeysPerRequest: integer(
    10_000_000,
    1,
    0xffff_ffff,
    "Maximum number of keys that one request may visit, in all its comparisons, reads, deletes and lease revocations. Later writes wait while a write is applied, for about a second per million keys.",
  ),
  maxResultBytes: integer(
    384 * MiB,
    1,
    2047 * MiB,
    "Maximum size of one request's results, counting 64 bytes extra per entry. Large results that have not been sent yet may take this much memory per user, and twice as much per node.",
  ),
  requestTimeoutMs: duration(
    7_000,
    "How long a request may wait for a leader, a quorum or the disk. A client's deadline can only shorten this.",
  ),
  /** A protocol v1 call that takes longer fails with ErrWrongLeader. Doubled for a retry on the same connection. */
  consensusTimeoutMs: 500,
  maxV1ReplyBytes: integer(
    1024,
    64,
    64 * MiB,
    "Maximum size of a reply to a protocol v1 client. The C++ client reads at most 1024 bytes.",
  ),
  maxKeyBytes: 64 * KiB,
  maxWatchBytes: integer(
    64 * MiB,
    0,
    TiB,
    "Limit on the watches of one node, across all ports. Each watched key or range is charged the size of its bounds plus 512 bytes.",
  ),
  maxWatchBytesPerUser: integer(
    16 * MiB,
    0,
    TiB,
    "Like maxWatchBytes, for the watches of one user on one node. Applies only if access control is enabled.",
  ),
  /** Interval between incremental hash checks, which run until all data has been compared across nodes. */
  stateCheckMs: 1_000,
  commandCodec: choice(
    ["compact", "boost"],
    "Encoding of log entries. Use boost if the cluster includes C++ nodes.",
  ),
  v1User: text(
    "",
    "a name of 1 to 256 characters",
    (name) => name.length <= 256,
    "User whose permissions apply to unencrypted protocol v1 (C++) clients, which cannot log in. If users exist and this is unset, such clients are denied access.",
  ),
  allowAnonymous: choice<boolean>(
    [false, true],
    "Give TLS clients without a certificate or login full access while no administrator exists (server-only TLS).",
  ),
};

export type KvOptions = OptionValues<typeof kvTable>;
export const kvDefaults: KvOptions = getDefaults(kvTable);

/**
 * Fills in defaults. With `commandCodec` "boost", snapshots are disabled by default because C++
 * nodes cannot install them and need the whole log.
 */
export function resolveKvOptions(overrides: Partial<KvOptions>): KvOptions {
  const wholeLog = overrides.commandCodec === "boost" ? { snapshotLogBytes: -1 } : {};
  return { ...kvDefaults, ...wholeLog, ...overrides };
}

const listenHost = (help: string) =>
  text("127.0.0.1", "an IP address or host name", (host) => parseHost(host) !== null, help);

/** Options of the server process. */
export const nodeTable = {
  insecure: choice<boolean>(
    [false, true],
    "Accept unencrypted connections, and allow listening on non-loopback addresses without certificates.",
  ),
  clusterId: text(
    "",
    "32 hexadecimal digits, as shown by mprpc status",
    isClusterId,
    "The only cluster that the node may belong to. With this setting, a node that has lost its data never bootstraps a new cluster. A restore changes the ID.",
  ),
  cppSourceAddresses: text(
    "",
    "a comma-separated list of IP addresses or CIDR subnets",
    (list) => parseSubnets(list) !== null,
    "With commandCodec=boost: additional source addresses from which C++ nodes may send Raft requests, for NAT or multi-homed hosts. Anyone who can send from these addresses can overwrite all data.",
  ),
  adminPort: integer(
    -1,
    -1,
    65_535,
    "Port of the admin UI and Prometheus metrics. -1 selects the node's port + 1000, and 0 disables it.",
  ),
  adminHost: listenHost(
    "Listen address of the admin UI. A non-loopback address requires a node certificate or insecure=true.",
  ),
  etcdPort: integer(
    0,
    -1,
    65_535,
    "Port of the etcd API (etcd itself uses 2379). -1 selects the node's port + 2000, and 0 disables it.",
  ),
  etcdHost: listenHost(
    "Listen address of the etcd API. A non-loopback address requires a node certificate or insecure=true.",
  ),
  backupDir: text(
    "",
    "a path of 1 to 4096 characters",
    (path) => path.length <= 4096,
    "Directory for scheduled backups. Every node with this setting writes backups; to use a single node, set KV_BACKUP_DIR on that node only.",
  ),
  backupIntervalMinutes: integer(24 * 60, 1, 366 * 24 * 60, "Interval between scheduled backups."),
  maxBackups: count(7, "Number of scheduled backups retained per node."),
};

export type NodeOptions = OptionValues<typeof nodeTable>;
export const nodeDefaults: NodeOptions = getDefaults(nodeTable);

/** Default port of a node that joins without `--listen`. Matches node 0 in `config/nodes.conf`. */
export const defaultNodePort = 29_016;

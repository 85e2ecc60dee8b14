import { listenHost, nodeTable, replicaTable } from "../cluster/options.js";
import { KiB, MiB, TiB } from "../lib/bytes.js";
import {
  choice,
  getDefaults,
  integer,
  optionalPath,
  text,
  type OptionValues,
} from "../lib/options.js";
import { defaultHistoryMs, replicated } from "../proto/limits.js";
import { cppPeerTable } from "../raft/cpp/options.js";
import { isValidOrigin } from "../rpc/http/crossSite.js";

/** The options of `KvServer` that concern C++ nodes and clerks. */
const cppTable = {
  commandCodec: choice(
    ["compact", "boost"],
    "Encoding of log entries. Use boost if the cluster includes C++ nodes.",
  ),
  /**
   * A protocol v1 call that takes longer fails with ErrWrongLeader. Doubled for a retry on the same connection.
   * Does not apply to the writes of stock clerks.
   */
  consensusTimeoutMs: 500,
  maxV1ReplyBytes: integer(
    1024,
    64,
    64 * MiB,
    "Maximum size of a reply to a protocol v1 client. The C++ client reads at most 1024 bytes.",
  ),
  v1User: text(
    "",
    "a name of 1 to 256 characters",
    (name) => name.length <= 256,
    "User whose permissions apply to unencrypted protocol v1 (C++) clients, which cannot log in. If access control is enabled and this is unset, such clients are denied access.",
  ),
};

/** Options of `KvServer`, which does not validate them. */
export const kvTable = {
  ...replicaTable,
  maxDataBytes: integer(
    0,
    0,
    TiB,
    "Storage quota. Above it, writes that add data are rejected. Each entry is charged its key and value size plus 128 bytes. The history uses what the data leaves. The lowest quota of all nodes applies, and a node that is low on memory or disk space lowers its own. 0 selects half of the machine's or container's memory.",
  ),
  /** The history's retention until an administrator sets one: five minutes of small writes at 2 MB/s. */
  defaultHistoryMs,
  defaultHistoryBytes: replicated.initialHistoryBytes,
  /** Until an administrator sets either limit, a limited amount of older history is kept up to this age: see `Compactor`. */
  extendedHistoryMs: 3_600_000,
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
    "Maximum size of one request's results, counting 64 bytes extra per entry. Large results that have not been sent yet may take twice this much memory per node. The default is at most a sixteenth of the machine's or container's memory.",
  ),
  maxKeyBytes: 64 * KiB,
  maxWatchBytes: integer(
    64 * MiB,
    0,
    TiB,
    "Limit on the watches of one node, across all ports. Each watched key or range is charged the size of its bounds plus 512 bytes.",
  ),
  ...cppTable,
};

export type KvOptions = OptionValues<typeof kvTable>;
export const kvDefaults: KvOptions = getDefaults(kvTable);

export const kvNodeTable = {
  ...nodeTable,
  etcdPort: integer(
    0,
    -1,
    65_535,
    "Port of the etcd API (etcd itself uses 2379). -1 selects the node's port + 2000, and 0 disables it.",
  ),
  etcdHost: listenHost(
    "Listen address of the etcd API. A non-loopback address requires etcdCertFile, a node certificate or clientAccess=anyone.",
  ),
  etcdCertFile: optionalPath(
    "PEM certificate of the etcd API, from any CA. It is reloaded when it changes. Default: the node's certificate.",
  ),
  etcdKeyFile: optionalPath("PEM private key for etcdCertFile."),
  etcdTrustedCaFile: optionalPath(
    "PEM certificates of the CAs that issue client certificates for the etcd API, with etcdCertFile. A certificate's common name is its user.",
  ),
  etcdTokenLifetimeMs: integer(
    0,
    0,
    366 * 86_400_000,
    "Time after a login on the etcd port at which its token expires, even if it is in use. 0 means never, because some etcd clients log in only once. Changing the password, deleting the user or removing a member always invalidates a token.",
  ),
  etcdCors: text(
    "",
    "origins like https://app.example.com or *, separated by commas",
    (origins) => origins.split(",").every(isValidOrigin),
    "Origins whose web pages may call the etcd port (CORS), separated by commas, or * for all. Default: none.",
  ),
  ...cppPeerTable,
};

export type KvNodeOptions = OptionValues<typeof kvNodeTable>;
export const kvNodeDefaults: KvNodeOptions = getDefaults(kvNodeTable);

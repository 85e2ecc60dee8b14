import { readdirSync } from "node:fs";
import path from "node:path";
import type { Overrides } from "../clerk/index.js";
import { findNodeIds } from "../cluster/nodeDirectories.js";
import {
  canonicalAddress,
  formatInvalidAddress,
  parseAddress,
  wildcardHosts,
} from "../lib/address.js";
import { ConfigError } from "../lib/configError.js";
import { formatNonObject, formatValue, getErrorCode } from "../lib/errors.js";
import { describeQuotedPath, resolveDataLinks, resolveLinks } from "../lib/files/links.js";
import { systemError } from "../lib/files/storageError.js";
import type { Logger } from "../lib/logger.js";
import { checkOptionNames, type OptionNames } from "../lib/optionNames.js";
import type { ServerAddress } from "../rpc/index.js";

/** The options of a node that runs inside the application. Only `address` differs between the instances. */
export interface EmbedOptions<Settings = Record<string, string | number | boolean>> {
  /**
   * A directory on a persistent disk, which the processes of one instance share. It is created if necessary, and records
   * which member the instance is. A client neither creates nor writes it. It must not be inside `.next`, `.nuxt`, `.output`
   * or `.svelte-kit`, which builds delete. Symbolic links are resolved once, at the start.
   */
  readonly dataDir: string;
  /**
   * `host:port` at which the other instances and the `mprpc-raft` commands reach this one. A host name is resolved for each
   * connection. Requires `peers`, and `secret` or `certs`. Default: a single node that opens no port.
   */
  readonly address?: string | undefined;
  /**
   * The addresses of the members, in any order. A listed instance with an empty `dataDir`:
   *
   * - takes the place of the member with its address, if one of `peers` belongs to a cluster with such a member;
   * - otherwise joins that cluster as a new member;
   * - or creates a cluster with the others, once all of them are running and empty.
   *
   * An instance whose address is not in `peers` is only a client, unless its `dataDir` holds a member's data. Dropping
   * an address from the list does not remove the member: use `mprpc-raft member remove`.
   */
  readonly peers?: readonly string[] | undefined;
  /**
   * Encrypts and authenticates all connections: a random string of at least 32 characters of hex or base64, the same on
   * every instance. While you rotate the secret, pass a list: the node authenticates itself with the first entry, and
   * accepts any entry from its peers.
   */
  readonly secret?: string | readonly string[] | undefined;
  /** The directory with this node's certificate, created by `mprpc-raft cert node`, instead of `secret`. */
  readonly certs?: string | undefined;
  /**
   * `host:port` to listen on. Default: `address`, if its host is `localhost` or an IP address of this machine, and
   * otherwise its port on all interfaces.
   */
  readonly listen?: string | undefined;
  /**
   * See docs/reference/settings.md. `KV_*` environment variables are not read. Because the
   * node shares its process, some defaults differ: the admin port is closed unless `adminPort` is set, `heartbeatMs` is
   * 100 unless `minElectionTimeoutMs` is set, `maxConnections` is 1024, and `maxDataBytes` is a quarter of the memory, up to 1 GiB.
   */
  readonly settings?: Overrides<Settings> | undefined;
  /**
   * Receives the node's log, including the audit log: a pino or winston logger, or `console`. Default: no output, except for a process
   * warning about a problem that has lasted for a minute, such as a dead member or a store that is nearly full. A new
   * member or a client that can't reach its peers warns after 30 s, with the error of each peer.
   */
  readonly log?: Logger | undefined;
  /** Aborting it closes the node. If the node is still starting, the promise of its start rejects with the signal's reason. */
  readonly signal?: AbortSignal | undefined;
}

/** The fixed defaults that differ from a server's: see `EmbedOptions.settings`. */
export const embeddedDefaults = {
  // The server's default, the node's port + 1000, may well be the application's own port.
  adminPort: "0",
  // Leaves most file descriptors to the application.
  maxConnections: "1024",
  // Heartbeats account for most of the CPU time of an idle node.
  heartbeatMs: "100",
};

/** Validated options that can be sent to the worker thread. */
export interface WorkerOptions {
  readonly dataDir: string;
  /** Null for a node without a port. */
  readonly network: NetworkOptions | null;
  readonly secret: string | readonly string[] | undefined;
  readonly certs: string | undefined;
  readonly settings: Readonly<Record<string, string>>;
}

export interface NetworkOptions {
  /** Canonical, like `peers`. */
  readonly address: string;
  readonly peers: readonly string[];
  readonly listen: ServerAddress | undefined;
}

export const embedOptionNames: OptionNames<EmbedOptions> = {
  dataDir: true,
  address: true,
  peers: true,
  secret: true,
  certs: true,
  listen: true,
  settings: true,
  log: true,
  signal: true,
};

/** Checks the options that don't depend on the stored data, and ignores unknown ones. @throws ConfigError, StorageError */
export function resolveOptions(options: EmbedOptions<object>): WorkerOptions {
  const { dataDir, secret, certs, settings = {}, log } = options;
  if (dataDir === ":memory:") {
    const problem = `":memory:" is not supported: for a temporary store, use startTestCluster from "mprpc-raft/testing"`;
    throw new ConfigError("dataDir", 0, problem);
  }
  const levels = ["debug", "info", "warn", "error"] as const;
  if (log !== undefined && levels.some((level) => typeof log?.[level] !== "function"))
    throw new ConfigError("log", 0, `expected an object with the methods ${levels.join(", ")}`);
  if (typeof settings !== "object" || settings === null)
    throw new ConfigError("settings", 0, `expected an object, not ${formatNonObject(settings)}`);
  const entries = Object.entries(settings).filter(([, value]) => value !== undefined);
  if ("backupDir" in settings && settings.backupDir)
    entries.push(["backupDir", resolveLinks(resolveDurablePath("backupDir", settings.backupDir))]);
  return {
    dataDir: resolveDataLinks(resolveDurablePath("dataDir", dataDir)),
    network: resolveNetwork(options),
    secret,
    certs: certs === undefined ? undefined : resolvePath("certs", certs),
    settings: Object.fromEntries(entries.map(([name, value]) => [name, String(value)])),
  };
}

/** Whether a member with these options listens on any TCP port. */
export function hasPort({ network, settings }: WorkerOptions): boolean {
  const ports = Object.entries(settings).filter(([name]) => name.endsWith("Port"));
  return network !== null || ports.some(([, port]) => Number(port) !== 0);
}

/** Whether the instance is neither listed in `peers` nor a member already. @throws StorageError */
export function isClient({ network, dataDir }: WorkerOptions): boolean {
  if (network === null || network.peers.includes(network.address)) return false;
  try {
    return findNodeIds(readdirSync(dataDir)).length === 0;
  } catch (error) {
    if (["ENOENT", "ENOTDIR"].includes(getErrorCode(error))) return true;
    throw systemError(error, "list", dataDir);
  }
}

/** @throws ConfigError for an option that is not in `names`. */
export function checkOptions(
  owner: string,
  options: unknown,
  names: Parameters<typeof checkOptionNames>[2],
): void {
  checkOptionNames(owner, options ?? null, names, (text) => new ConfigError("options", 0, text));
}

function resolveNetwork(options: EmbedOptions<object>): NetworkOptions | null {
  const { peers, secret, certs, listen } = options;
  if (options.address === undefined) {
    // Reject network options without `address`. If it came from an unset environment variable, each instance would
    // otherwise run a cluster of its own.
    const [name] =
      Object.entries({ peers, secret, certs, listen }).find(([, it]) => it !== undefined) ?? [];
    if (name === undefined) return null;
    const problem = `is required with the option "${name}": set it to the HOST:PORT at which the other instances reach this one`;
    throw new ConfigError("address", 0, problem);
  }
  const address = normalize("address", options.address);
  if (secret === undefined && certs === undefined) {
    const problem = `is undefined, but a node with an address requires "secret" or "certs". Generate a secret with "openssl rand -hex 32", and give it to every instance`;
    throw new ConfigError("secret", 0, problem);
  }
  if (peers === undefined) {
    const problem = `is required with the option "address": list the addresses of all members, such as ["${address}"] for a cluster of one`;
    throw new ConfigError("peers", 0, problem);
  }
  if (!Array.isArray(peers) || peers.length === 0)
    throw new ConfigError(
      "peers",
      0,
      `expected an array of addresses, not ${formatNonObject(peers)}`,
    );
  const all = new Set(peers.map((peer: string) => normalize("peers", peer)));
  return {
    address,
    peers: [...all].sort(),
    listen: listen === undefined ? undefined : parse("listen", listen),
  };
}

function parse(option: string, text: unknown): ServerAddress {
  const address = typeof text === "string" ? parseAddress(text.trim()) : null;
  if (address !== null) return address;
  throw new ConfigError(option, 0, `expected HOST:PORT, not ${formatInvalidAddress(text)}`);
}

function normalize(option: string, text: unknown): string {
  const { host, port } = parse(option, text);
  if (!wildcardHosts.includes(host)) return canonicalAddress(host, port);
  const problem = `other nodes can't connect to ${host}: use a host name or a routable address`;
  throw new ConfigError(option, 0, problem);
}

/** Also rejects a framework's build output. The standalone server of Next.js makes that its working directory. */
function resolveDurablePath(option: string, directory: unknown): string {
  const resolved = resolvePath(option, directory);
  const names = [resolved, resolveLinks(resolved)].flatMap((it) => it.split(path.sep));
  const output = [".next", ".nuxt", ".output", ".svelte-kit"].find((it) => names.includes(it));
  if (output === undefined) return resolved;
  const problem = `${resolved} is inside ${output}, which the next build deletes: use an absolute path outside of it`;
  throw new ConfigError(option, 0, problem);
}

function resolvePath(option: string, directory: unknown): string {
  if (typeof directory !== "string" || directory === "")
    throw new ConfigError(
      option,
      0,
      `expected the path of a directory, not ${formatValue(directory)}`,
    );
  const problem = describeQuotedPath(directory);
  if (problem !== undefined) throw new ConfigError(option, 0, problem);
  return path.resolve(directory);
}

/** Reads the settings of a server from the node list, the environment and the command line. */
import { ConfigError } from "./configError.js";
import type { MprpcConfig } from "./mprpcConfig.js";
import {
  cppNodes,
  kvOptionsOf,
  kvTable,
  nodeTable,
  raftDefaults,
  raftTable,
  rangeProblem,
  rpcDefaults,
  rpcTable,
  storageDefaults,
  storageTable,
  type KvOptions,
  type NodeOptions,
  type RaftOptions,
  type RpcOptions,
  type StorageOptions,
  type Table,
} from "./options.js";

/** The options that were set, without the defaults of the others. */
export interface Settings {
  readonly rpc: Partial<RpcOptions>;
  readonly raft: Partial<RaftOptions>;
  readonly storage: Partial<StorageOptions>;
  readonly kv: Partial<KvOptions>;
  readonly node: Partial<NodeOptions>;
}

const tables = {
  rpc: rpcTable,
  raft: raftTable,
  storage: storageTable,
  kv: kvTable,
  node: nodeTable,
};
const all: Table = Object.assign({}, ...Object.values(tables)) as Table;

/** A value as it was written, and where. */
interface Given {
  readonly value: string;
  readonly source: string;
  readonly line: number;
}

/**
 * A flag (`flags`, by key) beats the environment variable `KV_<UPPER_SNAKE>`, which beats the node
 * list.
 * @throws ConfigError for an unknown key, and for a value that is malformed, out of range or in
 *   conflict with another setting.
 */
export function readSettings(
  config: Pick<MprpcConfig, "fileName" | "options">,
  environment: Readonly<Record<string, string | undefined>> = {},
  flags: ReadonlyMap<string, string> = new Map(),
): Settings {
  const given = new Map<string, Given>();
  for (const [key, { value, line }] of config.options)
    given.set(key, { value, line, source: config.fileName });
  for (const key of Object.keys(all)) {
    const name = environmentName(key);
    const value = environment[name]?.trim() ?? "";
    if (value !== "") given.set(key, { value, source: name, line: 0 });
  }
  for (const [key, value] of flags) given.set(key, { value, source: "--set", line: 0 });

  const values = new Map<string, unknown>();
  for (const [key, setting] of given) values.set(key, parse(key, setting));
  const groups = Object.entries(tables).map(([group, table]) => [
    group,
    Object.fromEntries([...values].filter(([key]) => Object.hasOwn(table, key))),
  ]);
  const settings = Object.fromEntries(groups) as Settings;
  checkTogether(settings, given);
  return settings;
}

/** The environment variable that sets `key`: `KV_HEARTBEAT_MS` for `heartbeatMs`. */
export function environmentName(key: string): string {
  return `KV_${key.replace(/[A-Z]/g, (letter) => `_${letter}`).toUpperCase()}`;
}

function parse(key: string, { value, source, line }: Given): unknown {
  const option = Object.hasOwn(all, key) ? all[key] : undefined;
  if (option === undefined) {
    const problem = `there is no setting ${key}: remove it, or correct its name`;
    throw new ConfigError(source, line, `${problem} (mprpc server --help lists all settings)`);
  }
  if (typeof option === "number" || option.about === undefined)
    throw new ConfigError(source, line, `${key} can no longer be set: remove it`);
  const parsed = parseAs(typeof option.default, value);
  if (option.allows(parsed)) return parsed;
  throw new ConfigError(source, line, rangeProblem(key, option, JSON.stringify(value)));
}

/** Null when `value` is not of this type. */
function parseAs(type: string, value: string): unknown {
  if (type === "number") return /^-?[0-9]{1,15}$/.test(value) ? Number(value) : null;
  if (type === "boolean") return value === "true" || (value === "false" ? false : null);
  return value;
}

/** The most bytes that an AppendEntries or a log record has beside its payload. */
const overheadBytes = 512;

/** @throws ConfigError that names where the first of the conflicting settings was set. */
function checkTogether(settings: Settings, given: ReadonlyMap<string, Given>): void {
  const { heartbeatMs, minElectionTimeoutMs, maxElectionTimeoutMs, readMode } = {
    ...raftDefaults,
    ...settings.raft,
  };
  const { maxRequestBytes } = { ...rpcDefaults, ...settings.rpc };
  const { segmentBytes, diskReserveBytes, maxRecordBytes } = {
    ...storageDefaults,
    ...settings.storage,
  };
  const { maxKeyBytes, commandCodec } = kvOptionsOf(settings.kv);
  const require = (holds: boolean, keys: readonly string[], problem: string): void => {
    if (holds) return;
    const place = keys.map((key) => given.get(key)).find((found) => found !== undefined);
    throw new ConfigError(place?.source ?? "settings", place?.line ?? 0, problem);
  };
  // One lost heartbeat must not start an election (Raft §5.6).
  require(minElectionTimeoutMs > 2 * heartbeatMs, [
    "minElectionTimeoutMs",
    "heartbeatMs",
  ], `minElectionTimeoutMs (${minElectionTimeoutMs}) must be more than twice heartbeatMs (${heartbeatMs})`);
  // Without a spread all candidates would start their elections at the same time (Raft §5.2).
  require(maxElectionTimeoutMs > minElectionTimeoutMs, [
    "maxElectionTimeoutMs",
    "minElectionTimeoutMs",
  ], `maxElectionTimeoutMs (${maxElectionTimeoutMs}) must be more than minElectionTimeoutMs (${minElectionTimeoutMs})`);
  const minRequest = maxKeyBytes + overheadBytes;
  const maxRequest = maxRecordBytes - overheadBytes;
  require(maxRequestBytes >= minRequest && maxRequestBytes <= maxRequest, [
    "maxRequestBytes",
  ], `maxRequestBytes (${maxRequestBytes}) must be from ${minRequest}, for the longest key, to ${maxRequest}, for the log`);
  // The next segment is made while the current one is filled: the reserve must have room for both.
  require(diskReserveBytes === 0 || diskReserveBytes >= 2 * segmentBytes, [
    "diskReserveBytes",
    "segmentBytes",
  ], `diskReserveBytes (${diskReserveBytes}) must be 0 or at least twice segmentBytes (${segmentBytes})`);
  if (commandCodec !== "boost") return;
  const { maxHeartbeatMs } = cppNodes;
  require(heartbeatMs <= maxHeartbeatMs, [
    "heartbeatMs",
    "commandCodec",
  ], `heartbeatMs (${heartbeatMs}) must be at most ${maxHeartbeatMs} with commandCodec=boost`);
  require(readMode === "readIndex", [
    "readMode",
    "commandCodec",
  ], `readMode must be readIndex with commandCodec=boost: C++ nodes uphold no lease`);
}

/** A paragraph for each setting, in lines of at most 80 characters. */
export function describeSettings(): string {
  return Object.entries(all)
    .map(([key, option]) => {
      if (typeof option === "number" || option.about === undefined) return "";
      const text = option.about.replaceAll(/(.{1,74})(?:\s+|$)/g, "      $1\n");
      return `  ${key}=${String(option.default)} (${option.range})\n${text}`;
    })
    .join("");
}

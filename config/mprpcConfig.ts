import { readFileSync, statSync } from "node:fs";
import {
  canonicalAddress,
  formatInvalidAddress,
  parseHost,
  parsePort,
  wildcardHosts,
} from "../lib/address.js";
import { stripComment } from "../lib/comments.js";
import { ConfigError } from "../lib/configError.js";
import { getErrorCode, getErrorMessage } from "../lib/errors.js";

export const maxConfigFileBytes = 1024 * 1024;

/** A node entry of the config file. IDs are consecutive, starting at 0. */
export interface NodeAddress {
  /** The `N` in `nodeNip` and `nodeNport`. */
  readonly id: number;
  /** The value of `nodeNip`: an IP address or a host name. */
  readonly host: string;
  /** The value of `nodeNport`, from 1 to 65535. */
  readonly port: number;
  /** Line number of the port entry; 0 if the node was not read from a file. */
  readonly line: number;
}

/** A config file value and its line number. */
export interface ConfigValue {
  /** The text after `=`, without surrounding whitespace or a comment. */
  readonly value: string;
  /** Starts at 1. */
  readonly line: number;
}

/**
 * The config file, in the format of the C++ implementation:
 *
 * ```text
 * # three nodes on one machine
 * node0ip=127.0.0.1
 * node0port=29016
 * commandCodec=boost
 * ```
 *
 * IDs are consecutive from 0. Lines may be in any order, and may have whitespace around `=` and CRLF endings.
 * `#` starts a comment at the start of a line or after whitespace. The first value of a duplicate
 * key wins. All other keys are settings: see `npx mprpc-raft docs reference/settings`.
 */
export class MprpcConfig {
  /** The name that prefixes errors and warnings. */
  readonly fileName: string;
  /** The configured nodes, indexed by ID. A `Clerk` accepts the whole config as its list of nodes. */
  readonly nodes: readonly NodeAddress[];
  /** All entries other than node addresses, by key. */
  readonly options: ReadonlyMap<string, ConfigValue>;
  /** Non-fatal problems, each prefixed with the file name and line number. */
  readonly warnings: readonly string[];
  readonly #values: Entries;

  private constructor(fileName: string, values: Map<string, ConfigValue>, warnings: string[]) {
    this.fileName = fileName;
    this.#values = values;
    this.nodes = readNodes(fileName, values);
    this.warnings = [...warnings, ...getWildcardWarnings(fileName, this.nodes)];
    this.options = new Map([...values].filter(([key]) => !nodeKey.test(key)));
  }

  /**
   * Reads and parses a file synchronously.
   * @throws ConfigError if the file can't be read or is invalid.
   */
  static loadFile(path: string): MprpcConfig {
    let text: string;
    try {
      const { size } = statSync(path);
      if (size > maxConfigFileBytes) {
        throw new ConfigError(
          path,
          0,
          `larger than ${maxConfigFileBytes} bytes: not a config file`,
        );
      }
      text = readFileSync(path, "utf8");
    } catch (error) {
      if (error instanceof ConfigError) throw error;
      throw new ConfigError(path, 0, describeReadError(error));
    }
    return MprpcConfig.parse(text, path);
  }

  /**
   * Parses the contents of a config file. Settings are not validated.
   * @param fileName used as the prefix of errors and warnings.
   * @throws ConfigError if `text` is not a valid config file.
   */
  static parse(text: string, fileName: string): MprpcConfig {
    const values = new Map<string, ConfigValue>();
    const warnings: string[] = [];
    const lines = text.replace(/^\uFEFF/, "").split("\n");
    for (const [index, content] of lines.entries()) {
      const line = index + 1;
      const pair = parseLine(content, fileName, line);
      if (pair === null) continue;
      const earlier = values.get(pair.key);
      if (earlier === undefined) values.set(pair.key, { value: pair.value, line });
      else
        warnings.push(
          `${fileName}:${line}: ${pair.key} is ignored: already set on line ${earlier.line}`,
        );
    }
    return new MprpcConfig(fileName, values, warnings);
  }

  /** @throws ConfigError if the file does not define node `id`. @internal */
  requireNode(id: number): void {
    const last = this.nodes.length - 1;
    if (id <= last) return;
    throw new ConfigError(
      this.fileName,
      0,
      `node ${id} is not defined: valid IDs are 0 to ${last}`,
    );
  }

  /** Returns the raw value of any key. Equivalent to `Load` in the C++ implementation. */
  load(key: string): string | undefined {
    return this.#values.get(key)?.value;
  }
}

/** Serializes nodes in the format that `MprpcConfig.parse` reads. Each node's ID is its index in `nodes`. */
export function formatConfigFile(nodes: readonly { host: string; port: number }[]): string {
  return nodes.map(({ host, port }, id) => `node${id}ip=${host}\nnode${id}port=${port}\n`).join("");
}

const nodeKey = /^node([0-9]+)(ip|port)$/;

function parseLine(
  content: string,
  fileName: string,
  line: number,
): { key: string; value: string } | null {
  const text = stripComment(content);
  if (text === "") return null;
  const split = text.indexOf("=");
  // These errors don't quote the line, because the file may hold a secret. A base64 secret can end with "=" or "==",
  // and then looks like a key. So does a URL with a password and a query.
  if (!/^[^@=]*=/.test(text)) throw new ConfigError(fileName, line, "expected key=value");
  const key = text.slice(0, split).trim();
  const value = text.slice(split + 1).trim();
  if (key === "") throw new ConfigError(fileName, line, 'missing key before "="');
  if (value === "" || value === "=")
    throw new ConfigError(fileName, line, 'missing value after "="');
  return { key, value };
}

type Entries = ReadonlyMap<string, ConfigValue>;

function readNodes(fileName: string, values: Entries): NodeAddress[] {
  const found = collectNodeIds(fileName, values);
  if (found.size === 0) {
    throw new ConfigError(fileName, 0, "no nodes defined: add node0ip=... and node0port=...");
  }
  const nodes = [...found]
    .sort((a, b) => a - b)
    .map((id, position) => readNode(fileName, id, position, values));
  rejectDuplicateAddresses(fileName, nodes);
  return nodes;
}

function collectNodeIds(fileName: string, values: Entries): Set<number> {
  const found = new Set<number>();
  for (const [key, value] of values) {
    const [, digits] = nodeKey.exec(key) ?? [];
    if (digits === undefined) continue;
    const id = Number(digits);
    if (String(id) !== digits) {
      throw new ConfigError(fileName, value.line, `invalid node ID in ${key}: expected ${id}`);
    }
    found.add(id);
  }
  return found;
}

function readNode(fileName: string, id: number, position: number, values: Entries): NodeAddress {
  const keys = { ip: values.get(`node${id}ip`), port: values.get(`node${id}port`) };
  const line = (keys.ip ?? keys.port)?.line ?? 0;
  if (id !== position) {
    const problem = `gap before node${id}: node${position}ip and node${position}port are missing`;
    throw new ConfigError(fileName, line, `${problem}; node IDs must be consecutive from 0`);
  }
  if (keys.ip === undefined) {
    throw new ConfigError(fileName, line, `node${id}ip is missing (required with node${id}port)`);
  }
  if (keys.port === undefined) {
    throw new ConfigError(fileName, line, `node${id}port is missing (required with node${id}ip)`);
  }
  const host = parseHost(keys.ip.value);
  if (host === null) {
    const problem = `node${id}ip must be an IP address or a host name, not ${clip(keys.ip.value)}`;
    throw new ConfigError(fileName, keys.ip.line, problem);
  }
  const port = parsePort(keys.port.value);
  if (port === null) {
    const problem = `node${id}port must be a number from 1 to 65535, not ${clip(keys.port.value)}`;
    throw new ConfigError(fileName, keys.port.line, problem);
  }
  return { id, host, port, line: keys.port.line };
}

/** Warns if several nodes have wildcard addresses and so can't reach each other. A single one may be the local node. */
function getWildcardWarnings(fileName: string, nodes: readonly NodeAddress[]): string[] {
  const hidden = nodes.filter(({ host }) => wildcardHosts.includes(host));
  if (hidden.length < 2) return [];
  return hidden.map(({ id, host, line }) => {
    const problem = `other nodes can't reach node${id} at ${host}`;
    return `${fileName}:${line}: ${problem}: use a routable address`;
  });
}

function rejectDuplicateAddresses(fileName: string, nodes: readonly NodeAddress[]): void {
  const owners = new Map<string, number>();
  for (const { id, host, port, line } of nodes) {
    const address = canonicalAddress(host, port);
    const owner = owners.get(address);
    if (owner !== undefined) {
      const problem = `node${id} has the same address as node${owner} (${address})`;
      throw new ConfigError(fileName, line, problem);
    }
    owners.set(address, id);
  }
}

function describeReadError(error: unknown): string {
  const code = getErrorCode(error);
  if (code === "ENOENT") return "no such file";
  if (code === "EACCES") return "permission denied";
  if (code === "EISDIR") return "is a directory, expected a config file";
  return `can't be read: ${getErrorMessage(error)}`;
}

/** Quotes and truncates a part of an address for an error message. */
function clip(text: string): string {
  const quoted = formatInvalidAddress(text);
  return quoted.length <= 60 ? quoted : `${quoted.slice(0, 56)}..."`;
}

import { randomBytes } from "node:crypto";
import { link, open, unlink } from "node:fs/promises";
import path from "node:path";
import { ConfigError } from "../../lib/configError.js";
import { getErrorCode, getErrorMessage } from "../../lib/errors.js";
import { readSecretFile } from "../../lib/secretFile.js";
import { nodeFs } from "../../lib/nodeFs.js";
import { getSecretId } from "../../lib/secrets.js";

const keyBytes = 32;
/** Maximum key file size. Enough for several hundred keys. */
const maxFileBytes = 64 * 1024;

const explanation = `# Cluster key. Anyone who has it can join the cluster over an unencrypted connection, and read all data.
# Keep it secret, and copy this file to every machine in the cluster.
# To rotate the key without downtime, complete each step on all machines: add a second "key=" line, move
# it to the top, then remove the old key. A node authenticates with the first key and accepts any of them.
# Nodes reload this file within a second of a change and log the reload.
`;

/** The shared secret that admits nodes on unencrypted connections, loaded from the key file. */
export class ClusterKey {
  /** Keys by ID. Private fields are not serialized, so the keys cannot leak into logs. */
  readonly #keys: ReadonlyMap<string, Uint8Array>;
  /** The ID of the key that this node authenticates with. */
  readonly id: string;

  private constructor(keys: readonly Buffer[]) {
    this.#keys = new Map(keys.map((key) => [getSecretId(key), key]));
    this.id = getSecretId(keys[0]!);
  }

  /**
   * Reads a key file.
   * @throws ConfigError if the file is unreadable or invalid. `cause` is the system error, if any.
   */
  static async load(file: string): Promise<ClusterKey> {
    return new ClusterKey(parse(await read(file), file));
  }

  /**
   * Creates a key file with a new key.
   * @throws ConfigError if the file already exists or cannot be written.
   */
  static async create(file: string): Promise<void> {
    await writeOnce(file, `${explanation}key=${randomBytes(keyBytes).toString("hex")}\n`);
  }

  /**
   * Reads a key file, and creates it first if it is missing.
   * @throws ConfigError if the file is invalid, or cannot be read or written.
   */
  static async loadOrCreate(file: string): Promise<ClusterKey> {
    try {
      return await ClusterKey.load(file);
    } catch (error) {
      if (!isMissing(error)) throw error;
    }
    // If another process creates the file concurrently, use its key.
    await ClusterKey.create(file).catch((error: unknown) => {
      if (getErrorCode((error as Error).cause) !== "EEXIST") throw error;
    });
    return ClusterKey.load(file);
  }

  /** @internal */
  find(id: string): Uint8Array | undefined {
    return this.#keys.get(id);
  }

  /** Returns true if this key set contains all keys of `other`. @internal */
  includes(other: ClusterKey): boolean {
    return [...other.#keys.keys()].every((keyId) => this.#keys.has(keyId));
  }
}

/** Returns true if `ClusterKey.load` failed because the file does not exist. */
export function isMissing(error: unknown): boolean {
  return error instanceof ConfigError && getErrorCode(error.cause) === "ENOENT";
}

async function read(file: string): Promise<string> {
  try {
    return await readSecretFile(file, maxFileBytes);
  } catch (error) {
    const problem = `cannot read the cluster key: ${getErrorMessage(error)}`;
    throw new ConfigError(file, 0, problem, { cause: error });
  }
}

/** Error messages never quote the file's contents, which are secret. */
function parse(text: string, file: string): Buffer[] {
  const keys: Buffer[] = [];
  for (const [at, line] of text.split(/\r?\n/).entries()) {
    if (/^\s*(#|$)/.test(line)) continue;
    const [, key] = /^\s*key\s*=\s*([0-9a-fA-F]+)\s*$/.exec(line) ?? [];
    if (key?.length !== 2 * keyBytes)
      throw new ConfigError(
        file,
        at + 1,
        `expected "key=" with ${2 * keyBytes} hexadecimal digits`,
      );
    keys.push(Buffer.from(key, "hex"));
  }
  if (keys.length === 0) throw new ConfigError(file, 0, `the cluster key file has no "key=" line`);
  return keys;
}

/** Creates the file atomically. Never overwrites an existing file. */
async function writeOnce(file: string, text: string): Promise<void> {
  const directory = path.dirname(file);
  const temporary = `${file}.${randomBytes(6).toString("hex")}.tmp`;
  try {
    await nodeFs.makeDirectory(directory);
    const handle = await open(temporary, "wx", 0o600);
    try {
      await handle.writeFile(text);
      await handle.sync();
    } finally {
      await handle.close();
    }
    // Unlike `rename`, `link` fails if the file exists.
    try {
      await link(temporary, file);
    } finally {
      await unlink(temporary);
    }
    await nodeFs.syncDirectory(directory);
  } catch (error) {
    const exists = getErrorCode(error) === "EEXIST";
    const problem = exists
      ? "a cluster key already exists and was not overwritten"
      : `cannot write the cluster key: ${getErrorMessage(error)}`;
    throw new ConfigError(file, 0, problem, { cause: error });
  }
}

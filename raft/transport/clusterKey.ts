import { createHmac, randomBytes, timingSafeEqual } from "node:crypto";
import { link, open, unlink } from "node:fs/promises";
import path from "node:path";
import { toHex } from "../../lib/bytes.js";
import { ConfigError } from "../../lib/configError.js";
import { getErrorCode, getErrorMessage } from "../../lib/errors.js";
import { readSecretFile } from "../../lib/secretFile.js";
import { nodeFs } from "../persister/disk/nodeFs.js";

const clusterIdBytes = 16;
const keyBytes = 32;
const keyIdBytes = 8;
/** Maximum key file size. Enough for several hundred keys. */
const maxFileBytes = 64 * 1024;

const explanation = `# Cluster key. Anyone who has it can read and overwrite all data in the cluster.
# Keep it secret, and copy this file to every machine in the cluster.
# To rotate the key without downtime, complete each step on all machines: add a second "key=" line, move
# it to the top, then remove the old key. A node authenticates with the first key and accepts any of them.
# Nodes reload this file within a second of a change and log the reload.
`;

/** The side that generates a proof. It is included in the HMAC to prevent reflection attacks. */
export type Prover = "client" | "server";

/** The shared secret of a cluster's nodes, loaded from the key file. */
export class ClusterKey {
  readonly clusterId: Buffer;
  /** Keys by ID. Private fields are not serialized, so the keys cannot leak into logs. */
  readonly #keys: ReadonlyMap<string, Buffer>;
  /** The ID of the key that this node authenticates with. */
  readonly keyId: Buffer;

  private constructor(clusterId: Buffer, keys: readonly Buffer[]) {
    this.clusterId = clusterId;
    this.#keys = new Map(keys.map((key) => [deriveKeyId(key).toString("hex"), key]));
    this.keyId = deriveKeyId(keys[0]!);
  }

  /**
   * Reads a key file.
   * @throws ConfigError if the file is unreadable or invalid. `cause` is the system error, if any.
   */
  static async load(file: string): Promise<ClusterKey> {
    const { clusterId, keys } = parse(await read(file), file);
    return new ClusterKey(clusterId, keys);
  }

  /**
   * Creates a key file with a new cluster ID and a new key.
   * @throws ConfigError if the file already exists or cannot be written.
   */
  static async create(file: string): Promise<void> {
    const id = randomBytes(clusterIdBytes).toString("hex");
    const key = randomBytes(keyBytes).toString("hex");
    await writeOnce(file, `${explanation}clusterId=${id}\nkey=${key}\n`);
  }

  /** Reads a key file, and creates it first if it is missing. */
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

  has(keyId: Uint8Array): boolean {
    return this.#keys.has(toHex(keyId));
  }

  /** Returns true if this key set contains all keys of `other`. */
  includes(other: ClusterKey): boolean {
    return [...other.#keys.keys()].every((keyId) => this.#keys.has(keyId));
  }

  /** Computes the proof: an HMAC over both hello messages with the key `keyId`. */
  prove(prover: Prover, keyId: Uint8Array, hellos: readonly [Uint8Array, Uint8Array]): Buffer {
    const key = this.#keys.get(toHex(keyId));
    if (key === undefined) throw new Error("unknown cluster key ID");
    const hmac = createHmac("sha256", key).update(`mprpc-raft handshake ${prover}\n`);
    const length = Buffer.alloc(4);
    for (const hello of hellos) {
      length.writeUInt32BE(hello.length);
      hmac.update(length).update(hello);
    }
    return hmac.digest();
  }

  /**
   * Signs a token that a client can present to any node in the cluster. Returns null if the key `keyId` has been
   * removed.
   */
  sign(text: string, keyId: Uint8Array = this.keyId): Buffer | null {
    const key = this.#keys.get(toHex(keyId));
    return key === undefined
      ? null
      : createHmac("sha256", key).update(`mprpc-raft signature\n${text}`).digest();
  }

  /** Verifies `proof`, using a constant-time comparison to prevent timing attacks. */
  verifyProof(
    proof: Uint8Array,
    prover: Prover,
    keyId: Uint8Array,
    hellos: readonly [Uint8Array, Uint8Array],
  ): boolean {
    const expected = this.prove(prover, keyId, hellos);
    return proof.length === expected.length && timingSafeEqual(proof, expected);
  }
}

/** Returns true if `ClusterKey.load` failed because the file does not exist. */
export function isMissing(error: unknown): boolean {
  return error instanceof ConfigError && getErrorCode(error.cause) === "ENOENT";
}

/** Derives a key's ID from the key itself, so that the two are always consistent. */
function deriveKeyId(key: Buffer): Buffer {
  return createHmac("sha256", key).update("mprpc-raft key id").digest().subarray(0, keyIdBytes);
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
function parse(text: string, file: string): { clusterId: Buffer; keys: Buffer[] } {
  let clusterId: Buffer | null = null;
  const keys: Buffer[] = [];
  for (const [at, line] of text.split(/\r?\n/).entries()) {
    if (/^\s*(#|$)/.test(line)) continue;
    const [, name, value] = /^\s*(clusterId|key)\s*=\s*([0-9a-fA-F]+)\s*$/.exec(line) ?? [];
    const bytes = Buffer.from(value ?? "", "hex");
    const expected = name === "key" ? keyBytes : clusterIdBytes;
    if (name === undefined || value?.length !== 2 * expected) {
      const problem = `expected "clusterId=" with ${2 * clusterIdBytes}, or "key=" with ${2 * keyBytes} hexadecimal digits`;
      throw new ConfigError(file, at + 1, problem);
    }
    if (name === "key") keys.push(bytes);
    else if (clusterId === null) clusterId = bytes;
    else throw new ConfigError(file, at + 1, "duplicate clusterId");
  }
  if (clusterId === null || keys.length === 0) {
    const missing = clusterId === null ? "clusterId=" : "key=";
    throw new ConfigError(file, 0, `the cluster key file has no "${missing}" line`);
  }
  return { clusterId, keys };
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

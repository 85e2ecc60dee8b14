import { createHmac, randomBytes, timingSafeEqual } from "node:crypto";
import { link, open, unlink } from "node:fs/promises";
import path from "node:path";
import { hexOf } from "../../lib/bytes.js";
import { ConfigError } from "../../lib/configError.js";
import { errnoOf, messageOf } from "../../lib/errors.js";
import { readSecretFile } from "../../lib/secretFile.js";
import { nodeFs } from "../persister/disk/nodeFs.js";

const clusterIdBytes = 16;
const keyBytes = 32;
const keyIdBytes = 8;
/** The largest key file: a hundred keys need much less. */
const maxFileBytes = 64 * 1024;

const explanation = `# The key of a cluster. Everybody who has it can read and replace all data of the cluster:
# keep it secret, and copy this file to each machine of the cluster.
# To change the key while the cluster serves, add a second line "key=" on all machines; then make it the
# first one on all; then remove the old one on all. A node proves itself with the first key, and accepts
# all of them. It reads a changed file within a second, and logs that.
`;

/** The node that makes a proof. Without it in the proof, a node could send the other node's proof back. */
export type Prover = "client" | "server";

/** The secret that only the nodes of a cluster have, from its file. */
export class ClusterKey {
  readonly clusterId: Buffer;
  /** By key id. Logs don't print private fields, so the keys stay secret. */
  readonly #keys: ReadonlyMap<string, Buffer>;
  /** The id of the key that this node makes its proofs with. */
  readonly keyId: Buffer;

  private constructor(clusterId: Buffer, keys: readonly Buffer[]) {
    this.clusterId = clusterId;
    this.#keys = new Map(keys.map((key) => [idOf(key).toString("hex"), key]));
    this.keyId = idOf(keys[0]!);
  }

  /**
   * Reads a key file.
   * @throws ConfigError if that fails. Its cause is the error of the system, if there was one.
   */
  static async load(file: string): Promise<ClusterKey> {
    const { clusterId, keys } = parse(await read(file), file);
    return new ClusterKey(clusterId, keys);
  }

  /**
   * Creates a key file with a new cluster id and a new key.
   * @throws ConfigError if the file exists, or can't be written.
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
    // If another process creates the file at the same time, its key is used.
    await ClusterKey.create(file).catch((error: unknown) => {
      if (errnoOf((error as Error).cause) !== "EEXIST") throw error;
    });
    return ClusterKey.load(file);
  }

  has(keyId: Uint8Array): boolean {
    return this.#keys.has(hexOf(keyId));
  }

  /** Whether this is the key `other`, perhaps with more keys beside it. */
  includes(other: ClusterKey): boolean {
    return [...other.#keys.keys()].every((keyId) => this.#keys.has(keyId));
  }

  /** Proves that this node has the key `keyId` and knows both hellos. */
  prove(prover: Prover, keyId: Uint8Array, hellos: readonly [Uint8Array, Uint8Array]): Buffer {
    const key = this.#keys.get(hexOf(keyId));
    if (key === undefined) throw new Error("there is no such key");
    const hmac = createHmac("sha256", key).update(`mprpc-raft handshake ${prover}\n`);
    const length = Buffer.alloc(4);
    for (const hello of hellos) {
      length.writeUInt32BE(hello.length);
      hmac.update(length).update(hello);
    }
    return hmac.digest();
  }

  /**
   * Signs a text that a client keeps and shows to any node of the cluster. @param key by its id; null if there is no
   * such key any more.
   */
  sign(text: string, keyId: Uint8Array = this.keyId): Buffer | null {
    const key = this.#keys.get(hexOf(keyId));
    return key === undefined
      ? null
      : createHmac("sha256", key).update(`mprpc-raft signature\n${text}`).digest();
  }

  /** Whether `proof` is right. The comparison always takes the same time, so that it reveals nothing. */
  isProof(
    proof: Uint8Array,
    prover: Prover,
    keyId: Uint8Array,
    hellos: readonly [Uint8Array, Uint8Array],
  ): boolean {
    const expected = this.prove(prover, keyId, hellos);
    return proof.length === expected.length && timingSafeEqual(proof, expected);
  }
}

/** Whether `ClusterKey.load` failed because the file does not exist. */
export function isMissing(error: unknown): boolean {
  return error instanceof ConfigError && errnoOf(error.cause) === "ENOENT";
}

/** The id is derived from the key, so a file can't hold a wrong one. */
function idOf(key: Buffer): Buffer {
  return createHmac("sha256", key).update("mprpc-raft key id").digest().subarray(0, keyIdBytes);
}

async function read(file: string): Promise<string> {
  try {
    return await readSecretFile(file, maxFileBytes);
  } catch (error) {
    const problem = `the cluster key can't be read: ${messageOf(error)}`;
    throw new ConfigError(file, 0, problem, { cause: error });
  }
}

/** The errors never quote the file, because it holds secrets. */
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
    else throw new ConfigError(file, at + 1, "a second clusterId");
  }
  if (clusterId === null || keys.length === 0) {
    const missing = clusterId === null ? "clusterId=" : "key=";
    throw new ConfigError(file, 0, `this cluster key has no line "${missing}"`);
  }
  return { clusterId, keys };
}

/** Writes the whole file or nothing. An existing file stays as it is. */
async function writeOnce(file: string, text: string): Promise<void> {
  const folder = path.dirname(file);
  const temporary = `${file}.${randomBytes(6).toString("hex")}.tmp`;
  try {
    await nodeFs.makeDirectory(folder);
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
    await nodeFs.syncDirectory(folder);
  } catch (error) {
    const exists = errnoOf(error) === "EEXIST";
    const problem = exists
      ? "there is already a cluster key, which was not changed"
      : `the cluster key can't be written: ${messageOf(error)}`;
    throw new ConfigError(file, 0, problem, { cause: error });
  }
}

/** The `identity` file records the node that owns a data directory and the storage ID used in its other files. */

import { join } from "node:path";
import { getU32, putU32 } from "../../lib/bytes.js";
import { checkFileFormat, finishHeader, parseFileFormat } from "../../lib/files/fileFormat.js";
import { corruptionAdvice, corruptionError, StorageError } from "../../lib/files/storageError.js";
import { readPart, replaceFile, type StorageFs, withFile } from "../../lib/files/storageFs.js";

export const storageIdBytes = 16;

const FILE = "identity";
const MAGIC = Buffer.from("RAFTNODE", "latin1");
const BYTES = 64;

export interface Identity {
  readonly nodeId: number;
  /** A random ID, stored in every WAL segment and snapshot in this directory. */
  readonly storageId: Uint8Array;
  /** False until the first WAL segment exists. Nothing can have been acknowledged before then. */
  readonly initialised: boolean;
  /** The number of `peers` of a `Raft` that has no member list. 0 until such a `Raft` has used the directory. */
  readonly peerCount: number;
}

function encodeIdentity(identity: Identity): Uint8Array {
  const bytes = new Uint8Array(BYTES);
  putU32(bytes, 12, identity.nodeId);
  bytes.set(identity.storageId, 16);
  putU32(bytes, 32, identity.initialised ? 1 : 0);
  putU32(bytes, 36, identity.peerCount);
  return finishHeader(bytes, MAGIC);
}

function decodeIdentity(bytes: Uint8Array, file: string): Identity {
  const format = parseFileFormat(bytes, MAGIC);
  if (format !== null) checkFileFormat(format, file);
  if (format === null || bytes.length !== BYTES)
    throw corruptionError("corrupt identity file", file, 0);
  return {
    nodeId: getU32(bytes, 12),
    storageId: bytes.slice(16, 16 + storageIdBytes),
    initialised: getU32(bytes, 32) === 1,
    peerCount: getU32(bytes, 36),
  };
}

/**
 * Reads the directory's identity, or returns null for a new directory.
 * @throws StorageError if the identity file is corrupt or missing.
 */
export async function readIdentity(
  fs: StorageFs,
  directory: string,
  names: readonly string[],
): Promise<Identity | null> {
  const path = join(directory, FILE);
  if (!names.includes(FILE)) {
    const other = names.find((name) => /^(wal|snapshot)-/.test(name));
    if (other === undefined) return null;
    const why = `found ${other} but no identity file; ${corruptionAdvice}`;
    throw new StorageError("MISSING", why, { file: path });
  }
  return withFile(fs, path, "read", async (file) =>
    decodeIdentity(await readPart(file, 0, await file.size()), path),
  );
}

/** Like `readIdentity`. @throws StorageError WRONG_NODE if another node owns the directory. */
export async function readOwnIdentity(
  fs: StorageFs,
  directory: string,
  names: readonly string[],
  nodeId: number,
): Promise<Identity | null> {
  const identity = await readIdentity(fs, directory, names);
  if (identity === null || identity.nodeId === nodeId) return identity;
  const why = `${directory} belongs to node ${identity.nodeId}, but this is node ${nodeId}`;
  throw new StorageError("WRONG_NODE", why, { file: join(directory, FILE) });
}

export function storeIdentity(fs: StorageFs, directory: string, identity: Identity): Promise<void> {
  return replaceFile(fs, join(directory, FILE), (file) => file.write(encodeIdentity(identity), 0));
}

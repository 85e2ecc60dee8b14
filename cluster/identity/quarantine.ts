/**
 * Crash-safe replacement of a node's data directory, for a rebuild from its peers:
 *
 *     node0.rebuilding is written -> node0 is renamed -> a new node0 is created -> node0.rebuilding is removed
 *
 * The marker is a copy of the member file, so the node keeps its identity, its cluster and the revocations that it knows
 * of. Without the marker, a node that crashes midway could mistake itself for a new node and bootstrap a new cluster.
 */

import path from "node:path";
import { getErrorCode } from "../../lib/errors.js";
import { formatFileTimestamp } from "../../lib/files/fileTimestamp.js";
import { nodeFs } from "../../lib/files/nodeFs.js";
import type { StorageFs } from "../../lib/files/storageFs.js";
import type { Logger } from "../../lib/logger.js";
import { MemberKey } from "../../raft/handshake/memberKey.js";
import { findNodeIds } from "../nodeDirectories.js";
import {
  getMemberFilePath,
  readMemberFile,
  writeMemberFile,
  type MemberState,
} from "./memberFile.js";

/** Quarantines a data directory by renaming it, so that a new one can be created. Nothing is deleted. */
export async function quarantine(directory: string, log: Logger, fs = nodeFs): Promise<void> {
  await assertNotInUse(directory, fs);
  await fs.makeDirectory(path.dirname(directory));
  // If the member file is corrupt too, the node gets a new key, as after the loss of its disk.
  const kept = await readMemberState(directory, fs).catch(() => null);
  const state = kept ?? { key: MemberKey.generate(), members: null };
  await writeMemberFile(fs, getMarkerPath(directory), state);
  if (!(await exists(fs, directory))) return;
  const to = `${directory}.broken-${formatFileTimestamp()}`;
  await fs.rename(directory, to);
  log.warn({ directory, to }, "quarantined the data directory");
}

/**
 * Reads a node's member file, or its copy during a rebuild. Returns null for a new node.
 * @throws StorageError
 */
export async function readMemberState(directory: string, fs = nodeFs): Promise<MemberState | null> {
  const file = (await isQuarantined(directory, fs))
    ? getMarkerPath(directory)
    : getMemberFilePath(directory);
  return (await exists(fs, file)) ? readMemberFile(fs, file) : null;
}

/** @throws StorageError if a running node holds the directory's lock. */
export async function assertNotInUse(directory: string, fs = nodeFs): Promise<void> {
  if (!(await exists(fs, directory))) return;
  const unlock = await fs.lock(directory);
  await unlock();
}

/** Whether the directory was quarantined and its replacement may be incomplete. */
export function isQuarantined(directory: string, fs = nodeFs): Promise<boolean> {
  return exists(fs, getMarkerPath(directory));
}

/** Removes the marker file once the new directory is initialized. */
export async function clearRebuildMarker(directory: string, fs: StorageFs): Promise<void> {
  if (!(await isQuarantined(directory, fs))) return;
  await fs.unlink(getMarkerPath(directory));
  // The marker must not come back after a power loss, because it would hide a newer member file.
  await fs.syncDirectory(path.dirname(directory));
}

export async function exists(fs: StorageFs, file: string): Promise<boolean> {
  return (await listIfExists(fs, path.dirname(file))).includes(path.basename(file));
}

export async function listIfExists(fs: StorageFs, directory: string): Promise<string[]> {
  try {
    return await fs.list(directory);
  } catch (error) {
    // Ignore these errors here. They occur again when the data directory is opened, which gives better advice.
    if (["ENOENT", "ENOTDIR"].includes(getErrorCode((error as Error).cause))) return [];
    throw error;
  }
}

function getMarkerPath(directory: string): string {
  return `${directory}.rebuilding`;
}

/** Returns the application of the node in `dataDir`, if it is an embedded node that has never had an address. */
export async function findApplicationWithoutAddress(dataDir: string): Promise<string | undefined> {
  const [id] = findNodeIds(await nodeFs.list(dataDir));
  const state = id === undefined ? null : await readMemberState(path.join(dataDir, `node${id}`));
  const members = state?.members?.members ?? [];
  return members.length === 1 && members[0]!.addresses.length === 0
    ? state!.application
    : undefined;
}

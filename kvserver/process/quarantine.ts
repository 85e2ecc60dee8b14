/**
 * Crash-safe replacement of a node's data directory, for a rebuild from its peers:
 *
 *     node0.rebuilding is written -> node0 is renamed -> a new node0 is created -> node0.rebuilding is removed
 *
 * The marker is a copy of the member file, so the node keeps its identity, its cluster and the revocations that it knows
 * of. Without the marker, a node that crashes midway could mistake itself for a new node and bootstrap a new cluster.
 */
import { existsSync } from "node:fs";
import { rm } from "node:fs/promises";
import path from "node:path";
import type { Logger } from "../../lib/logger.js";
import { nodeFs } from "../../raft/persister/disk/nodeFs.js";
import {
  getMemberFilePath,
  readMemberFile,
  writeMemberFile,
  type MemberState,
} from "../../raft/transport/memberFile.js";
import { MemberKey } from "../../raft/transport/memberKey.js";
import { formatFileTimestamp } from "./backupSchedule.js";

/** Quarantines a data directory by renaming it, so that a new one can be created. Nothing is deleted. */
export async function quarantine(directory: string, log: Logger): Promise<void> {
  const exists = existsSync(directory);
  await assertNotInUse(directory);
  await nodeFs.makeDirectory(path.dirname(directory));
  // If the member file is corrupt too, the node gets a new key, as after the loss of its disk.
  const kept = await readMemberState(directory).catch(() => null);
  const state = kept ?? { key: MemberKey.generate(), members: null };
  await writeMemberFile(nodeFs, getMarkerPath(directory), state);
  if (!exists) return;
  const to = `${directory}.broken-${formatFileTimestamp()}`;
  await nodeFs.rename(directory, to);
  log.warn({ directory, to }, "quarantined the data directory");
}

/**
 * Reads a node's member file, or its copy during a rebuild. Returns null for a new node.
 * @throws StorageError
 */
export async function readMemberState(directory: string): Promise<MemberState | null> {
  const file = isQuarantined(directory) ? getMarkerPath(directory) : getMemberFilePath(directory);
  return existsSync(file) ? readMemberFile(nodeFs, file) : null;
}

/** @throws StorageError if a running node holds the directory's lock. */
export async function assertNotInUse(directory: string): Promise<void> {
  if (!existsSync(directory)) return;
  const unlock = await nodeFs.lock(directory);
  await unlock();
}

/** Whether the directory was quarantined and its replacement may be incomplete. */
export function isQuarantined(directory: string): boolean {
  return existsSync(getMarkerPath(directory));
}

/** Removes the marker file once the new directory is initialized. */
export async function clearRebuildMarker(directory: string): Promise<void> {
  if (!isQuarantined(directory)) return;
  await rm(getMarkerPath(directory));
  // The marker must not come back after a power loss, because it would hide a newer member file.
  await nodeFs.syncDirectory(path.dirname(directory));
}

function getMarkerPath(directory: string): string {
  return `${directory}.rebuilding`;
}

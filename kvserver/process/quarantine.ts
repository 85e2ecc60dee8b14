/**
 * Crash-safe replacement of a node's data directory, for a rebuild from its peers:
 *
 *     node0.rebuilding is written -> node0 is renamed -> a new node0 is created -> node0.rebuilding is removed
 *
 * A node that crashes midway and finds no directory on restart could mistake itself for a new node and bootstrap
 * a new cluster. The marker file records that the cluster already has data.
 */
import { existsSync } from "node:fs";
import { rm } from "node:fs/promises";
import path from "node:path";
import type { Logger } from "../../lib/logger.js";
import { nodeFs } from "../../raft/persister/disk/nodeFs.js";
import { replaceFile } from "../../raft/persister/disk/storageFs.js";
import { formatFileTimestamp } from "./backupSchedule.js";

/** Quarantines a data directory by renaming it, so that a new one can be created. Nothing is deleted. */
export async function quarantine(directory: string, log: Logger): Promise<void> {
  const exists = existsSync(directory);
  await assertNotInUse(directory);
  await nodeFs.makeDirectory(path.dirname(directory));
  await replaceFile(nodeFs, getMarkerPath(directory), async () => {});
  if (!exists) return;
  const to = `${directory}.broken-${formatFileTimestamp()}`;
  await nodeFs.rename(directory, to);
  log.warn({ directory, to }, "quarantined the data directory");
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
  await rm(getMarkerPath(directory), { force: true });
}

function getMarkerPath(directory: string): string {
  return `${directory}.rebuilding`;
}

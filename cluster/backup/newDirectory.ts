/**
 * Creates the data directory of a new cluster atomically.
 *
 *     node0.new-<pid> -> written, synced, closed -> renamed to node0 -> directory synced
 */
import { readdir, rm } from "node:fs/promises";
import path from "node:path";
import { getErrorCode } from "../../lib/errors.js";
import type { StorageOptions } from "../../raft/persister/options.js";
import { DataError, type DataContext } from "./dataContext.js";
import { writeNewCluster, type ClusterSeed, type NewCluster } from "./newCluster.js";

/** Calls `writeNewCluster` for the node's directory in `dataDir`. If that fails, nothing is left behind. */
export async function createNodeDirectory(
  dataDir: string,
  seed: ClusterSeed,
  { fs, writeErr }: DataContext,
  storage: Partial<StorageOptions> = {},
): Promise<NewCluster> {
  const directory = path.join(dataDir, `node${seed.nodeId}`);
  const temporary = `${directory}.new-${process.pid}`;
  const warn = (message: string): void => writeErr(`mprpc: ${message}\n`);
  const removeTemporary = (): Promise<void> => rm(temporary, { recursive: true, force: true });
  // A killed process may have had the same PID.
  await removeTemporary();
  try {
    const environment = { fs, wallClock: Date.now, warn, storage };
    const cluster = await writeNewCluster(temporary, seed, environment);
    await fs.rename(temporary, directory);
    await fs.syncDirectory(path.resolve(dataDir));
    return cluster;
  } finally {
    await removeTemporary();
  }
}

/** @throws DataError if the directory exists and is not empty. */
export async function checkEmptyDirectory(directory: string): Promise<void> {
  try {
    if ((await readdir(directory)).length === 0) return;
  } catch (error) {
    if (getErrorCode(error) === "ENOENT") return;
    throw error;
  }
  throw new DataError(`${directory} is not empty and will not be overwritten: move it away first`);
}

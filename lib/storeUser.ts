import { readdirSync, statSync } from "node:fs";
import { join } from "node:path";
import { getErrorCode } from "./errors.js";
import { StorageError, systemError } from "./storageError.js";

/**
 * Keeps root from locking, and thereby from writing, the store of another user, who could not open the files that root
 * creates. For all other users, the permissions decide, so that a group can share a volume.
 * @param directory a node's directory, or the `dataDir` that contains it.
 * @throws StorageError WRONG_USER, or another code if the directory can't be read.
 */
export function checkStoreUser(directory: string): void {
  if (process.geteuid?.() !== 0) return;
  const names = readIfPresent(directory, (it) => readdirSync(it)) ?? [];
  const nested = names.filter((name) => /^node\d+$/.test(name)).map((it) => join(it, "identity"));
  // A node that waits for its cluster has only the file `joined`.
  for (const name of ["identity", ...nested, "joined"]) {
    const file = join(directory, name);
    const uid = readIfPresent(file, (it) => statSync(it).uid);
    if (uid === undefined || uid === 0) continue;
    const problem = `root would leave files that its owner, user ${uid}, can't open`;
    const advice = `run as that user, for example with sudo -u '#${uid}'`;
    throw new StorageError("WRONG_USER", `${problem}; ${advice}`, { file });
  }
}

function readIfPresent<T>(path: string, read: (path: string) => T): T | undefined {
  try {
    return read(path);
  } catch (error) {
    if (["ENOENT", "ENOTDIR"].includes(getErrorCode(error))) return undefined;
    throw systemError(error, "read", path);
  }
}

import { lstatSync, readdirSync } from "node:fs";
import { join, resolve } from "node:path";
import { getErrorCode } from "../errors.js";
import { StorageError, systemError } from "./storageError.js";

/**
 * Keeps root from writing to the store of another user, who could not open root's files. For all other users, the
 * permissions decide, so that a group can share a volume.
 * @param directory a node's directory, or the `dataDir` that contains it.
 * @throws StorageError WRONG_USER, or another code if the directory can't be read.
 */
export function checkStoreUser(directory: string): void {
  if (process.geteuid?.() !== 0) return;
  const names = readIfPresent(directory, (it) => readdirSync(it)) ?? [];
  const nested = names.filter((name) => /^node\d+$/.test(name)).map((it) => join(it, "identity"));
  // A node that waits for its cluster has only the file `joined`.
  for (const name of [...nested, "identity", "joined"]) {
    const file = resolve(directory, name);
    const uid = readIfPresent(file, (it) => lstatSync(it).uid) ?? 0;
    if (uid === 0) continue;
    const problem = `root does not write to the store of user ${uid}`;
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

/**
 * The file operations that the persister uses. Production uses `nodeFs`; tests use in-memory disks that simulate loss
 * of unsynced data, torn writes and I/O errors.
 *
 * All operations report failures as `StorageError`. If an operation runs out of file descriptors or another resource
 * (see shortage.ts) before it has changed anything, it waits and retries.
 */

import { dirname } from "node:path";
import type { Recheck } from "../shortage.js";

export interface StorageFile {
  readonly path: string;
  /** Writes all of `bytes` at `position`. */
  writeSync(bytes: Uint8Array, position: number): void;
  write(bytes: Uint8Array, position: number): Promise<void>;
  /** Fills `into` from `position` and returns the number of bytes read, which is short only at EOF. */
  read(into: Uint8Array, position: number): Promise<number>;
  /** Like `read`, but blocking. `DirectoryGuard` uses it to check that the last write is still in the file. */
  readSync?(into: Uint8Array, position: number): number;
  /** fdatasync: makes the written data and the file size durable. */
  dataSyncSync(): void;
  /** Like `dataSyncSync`, but `done` is always called asynchronously. */
  dataSync(done: (error: Error | null) => void): void;
  size(): Promise<number>;
  close(): Promise<void>;
}

/** "read" and "update" require an existing file; "create" creates or truncates it. */
export type OpenMode = "read" | "update" | "create";

export type FileStatus = Readonly<Record<"dev" | "ino" | "size" | "mtimeMs", number>>;

/** Releases the lock when it is called. */
export interface StorageLock {
  (): Promise<void>;
  /** The file whose deletion would let another process lock the directory, if there is one. */
  readonly path?: string;
}

export interface StorageFs {
  /** Durably creates the directory and any missing parents. Succeeds if it already exists. */
  makeDirectory(path: string, recheck?: Recheck): Promise<void>;
  /**
   * Locks the directory against other processes and other callers in this process. The lock is released when the
   * returned function is called or the process exits.
   * @throws StorageError LOCKED, with the holder's PID.
   */
  lock(directory: string): Promise<StorageLock>;
  /**
   * Returns undefined if the path leads to no file. An in-memory disk, which no other program can change, omits this
   * method and so turns `DirectoryGuard` off.
   */
  statSync?(path: string): FileStatus | undefined;
  /** Returns the file names in unspecified order. */
  list(directory: string): Promise<string[]>;
  open(path: string, mode: OpenMode, recheck?: Recheck): Promise<StorageFile>;
  /** Atomically replaces `to`. Durable once the directory is synced. */
  rename(from: string, to: string, recheck?: Recheck): Promise<void>;
  /** Open handles to the file remain fully readable. */
  unlink(path: string, recheck?: Recheck): Promise<void>;
  syncDirectory(path: string): Promise<void>;
  /** Returns the free bytes on the file system containing `path`, or Infinity if unknown. */
  freeBytes(path: string): Promise<number>;
}

/** Suffix of files that are still being written. They are removed when a data directory is opened. */
export const temporarySuffix = ".tmp";

export function dataSync(file: StorageFile): Promise<void> {
  return new Promise((resolve, reject) => {
    file.dataSync((error) => (error === null ? resolve() : reject(error)));
  });
}

/** Reads up to `length` bytes at `position`. The result is short only at EOF. */
export async function readPart(
  file: StorageFile,
  position: number,
  length: number,
): Promise<Uint8Array> {
  const bytes = new Uint8Array(length);
  return bytes.subarray(0, await file.read(bytes, position));
}

/** Opens a file, passes it to `use`, and closes it afterwards. */
export async function withFile<T>(
  fs: StorageFs,
  path: string,
  mode: OpenMode,
  use: (file: StorageFile) => Promise<T>,
): Promise<T> {
  const file = await fs.open(path, mode);
  try {
    return await use(file);
  } finally {
    await file.close();
  }
}

/** Atomically replaces a file: after a crash, it has either the old or the complete new contents. */
export async function replaceFile(
  fs: StorageFs,
  path: string,
  write: (file: StorageFile) => Promise<void>,
): Promise<void> {
  const temporary = path + temporarySuffix;
  await withFile(fs, temporary, "create", async (file) => {
    await write(file);
    await dataSync(file);
  });
  await fs.rename(temporary, path);
  await fs.syncDirectory(dirname(path));
}

/**
 * Verifies that a directory's path still leads to its owner's lock and files. A write to an open file succeeds even after
 * the file was deleted, so a node would otherwise acknowledge data that no restart can find. It would also create and delete
 * files by path, in a directory that may belong to another node by now.
 *
 * A file that was deleted, moved or replaced is recognized by its inode. `cp` keeps the inode of a file that it
 * overwrites, so the guard also remembers a sample of each file. The sample comes from the last write, which an older
 * copy can't contain.
 */

import { basename, join } from "node:path";
import { findShortage, retryShortages, type Recheck } from "../shortage.js";
import { clearTimeout, performance, setTimeout } from "../timers.js";
import { lostDataError, type StorageError } from "./storageError.js";
import {
  readPart,
  withFile,
  type FileStatus,
  type OpenMode,
  type StorageFile,
  type StorageFs,
} from "./storageFs.js";

/** The interval of the complete check. */
const checkIntervalMs = 1_000;
/** Two changes of a directory within this time may leave it with the same modification time. */
const timestampResolutionMs = 20;
const maxSampleBytes = 2_048;
const readBuffer = Buffer.alloc(maxSampleBytes);

interface Sample {
  readonly position: number;
  readonly bytes: Uint8Array;
}

interface GuardedFile {
  path: string;
  /** The size and the modification time are out of date while the file has a writer. */
  status: FileStatus;
  sample?: Sample | undefined;
  writer?: StorageFile | undefined;
}

export class DirectoryGuard {
  /** Runs `checkAll` before it creates, renames or deletes a file. The owner must make all its changes through it. */
  readonly fs: StorageFs;
  readonly #base: StorageFs;
  readonly #directory: string;
  readonly #neededNames: RegExp | undefined;
  readonly #files = new Map<string, GuardedFile>();
  #lockPath: string | undefined;
  /** Never cleared, even if a missing file returns, because another process may have used the directory meanwhile. */
  #failure: StorageError | undefined;
  /** The status of the directory itself, as of the last acknowledgment. */
  #seen: { ino: number; mtimeMs: number; since: number; isSettled: boolean } | undefined;
  #timer: NodeJS.Timeout | undefined;

  /** @param neededNames matches the files of `directory` that are guarded without a call to `add`. */
  constructor(base: StorageFs, directory: string, neededNames?: RegExp) {
    this.#base = base;
    this.#directory = directory;
    this.#neededNames = neededNames;
    const guarded: StorageFs = {
      ...base,
      makeDirectory: (path, recheck) =>
        this.checkAll().then(() => base.makeDirectory(path, this.#extend(recheck))),
      open: (path, mode, recheck) => this.#open(path, mode, recheck).catch(this.#explain),
      rename: (from, to, recheck) => this.#rename(from, to, recheck).catch(this.#explain),
      unlink: (path, recheck) => this.#unlink(path, recheck).catch(this.#explain),
      list: (path) => base.list(path).catch(this.#explain),
      syncDirectory: (path) => base.syncDirectory(path).catch(this.#explain),
    };
    this.fs = this.#isEnabled ? guarded : base;
  }

  /** Records the lock, which the caller has just acquired, and the needed files that exist. */
  async start(lockPath: string | undefined): Promise<void> {
    if (!this.#isEnabled) return;
    this.#lockPath = lockPath;
    if (lockPath !== undefined) await this.#record(lockPath);
    for (const name of await this.#base.list(this.#directory))
      if (this.#neededNames?.test(name) === true) await this.add(join(this.#directory, name));
  }

  /** Guards an existing file. Its beginning serves as the sample. */
  async add(path: string): Promise<void> {
    if (!this.#isEnabled) return;
    const file = await this.#record(path);
    file.sample = { position: 0, bytes: await this.#read(path, 0, maxSampleBytes) };
  }

  /** Runs `checkAll` periodically, until it fails or `close` is called. */
  watch(onFailure: (error: Error) => void): void {
    if (!this.#isEnabled) return;
    this.close();
    const check = (): void =>
      void this.checkAll().then(
        () => this.#timer?.refresh(),
        (error: Error) => this.#timer && onFailure(error),
      );
    this.#timer = setTimeout(check, checkIntervalMs).unref();
  }

  close(): void {
    clearTimeout(this.#timer);
    this.#timer = undefined;
  }

  /**
   * Checks only the lock and the open file at `path`, which is fast enough for every acknowledgment. If the result is false, call
   * `checkAll`, which waits for the end of a shortage and reports any other cause.
   */
  isIntact(path = ""): boolean {
    if (!this.#isEnabled) return true;
    try {
      // On Linux, a stat of the open file makes its next write update the inode, which makes a sync 50% slower. So stat
      // the files only if the directory has changed.
      const mayHaveMoved = this.#mayHaveNewEntries();
      for (const each of [this.#lockPath ?? "", path]) {
        const file = this.#files.get(each);
        if (file === undefined) continue;
        if (mayHaveMoved) this.#checkInPlace(file);
        else this.#checkLastWrite(file);
      }
      return this.#failure === undefined;
    } catch {
      return false;
    }
  }

  /** @throws StorageError MISSING, or the error of the file system unless it is a shortage. */
  async checkAll(): Promise<void> {
    if (this.#failure !== undefined) throw this.#failure;
    await retryShortages(async () => {
      for (const file of this.#files.values()) {
        const status = this.#checkInPlace(file);
        const { size, mtimeMs } = file.status;
        if (file.writer === undefined && (status.size !== size || status.mtimeMs !== mtimeMs))
          await this.#checkModified(file, status);
      }
    });
  }

  get #isEnabled(): boolean {
    return this.#base.statSync !== undefined;
  }

  /** Whether a file may have been deleted, renamed or replaced since the previous call. */
  #mayHaveNewEntries(): boolean {
    const { ino, mtimeMs } = this.#stat(this.#directory);
    if (this.#seen?.ino !== ino || this.#seen.mtimeMs !== mtimeMs)
      this.#seen = { ino, mtimeMs, since: performance.now(), isSettled: false };
    if (this.#seen.isSettled) return false;
    this.#seen.isSettled = performance.now() - this.#seen.since > timestampResolutionMs;
    return true;
  }

  #isNeeded(path: string): boolean {
    const name = basename(path);
    return this.#neededNames?.test(name) === true && path === join(this.#directory, name);
  }

  #stat(path: string): FileStatus {
    return this.#base.statSync!(path) ?? this.#fail(path, "deleted or moved");
  }

  #checkInPlace(file: GuardedFile): FileStatus {
    const status = this.#stat(file.path);
    if (status.ino !== file.status.ino || status.dev !== file.status.dev)
      this.#fail(file.path, "replaced");
    this.#checkLastWrite(file);
    return status;
  }

  #checkLastWrite({ path, writer, sample }: GuardedFile): void {
    if (writer?.readSync === undefined || sample === undefined) return;
    const { bytes, position } = sample;
    const length = writer.readSync(readBuffer.subarray(0, bytes.length), position);
    if (readBuffer.compare(bytes, 0, bytes.length, 0, length) !== 0)
      this.#fail(path, "overwritten");
  }

  /** A new mtime does not prove an overwrite: `touch` sets it, and a network file system may update it late. */
  async #checkModified(file: GuardedFile, status: FileStatus): Promise<void> {
    const { path, sample } = file;
    if (sample === undefined) return;
    // The owner itself may delete or replace the file during the read.
    const isCurrent = (): boolean => this.#files.get(path) === file && file.writer === undefined;
    try {
      const bytes = await this.#read(path, sample.position, sample.bytes.length);
      const isSame = status.size === file.status.size && Buffer.compare(bytes, sample.bytes) === 0;
      if (isSame) file.status = status;
      else if (isCurrent()) this.#fail(path, "overwritten");
    } catch (error) {
      if (isCurrent()) throw error;
    }
  }

  #read(path: string, position: number, length: number): Promise<Uint8Array> {
    return withFile(this.#base, path, "read", (file) => readPart(file, position, length));
  }

  async #record(path: string, writer?: StorageFile, sample?: Sample): Promise<GuardedFile> {
    const file = { path, writer, sample, status: await retryShortages(() => this.#stat(path)) };
    this.#files.set(path, file);
    return file;
  }

  async #open(path: string, mode: OpenMode, recheck?: Recheck): Promise<StorageFile> {
    if (mode !== "read") await this.checkAll();
    if (mode === "read" || !this.#isNeeded(path))
      return this.#base.open(path, mode, this.#extend(recheck));
    const sample = mode === "update" ? this.#files.get(path)?.sample : undefined;
    // On an overlay file system, opening a file for writing can change its inode.
    this.#files.delete(path);
    const writer = await this.#base.open(path, mode, this.#extend(recheck));
    try {
      return this.#guardWrites(await this.#record(path, writer, sample), writer);
    } catch (error) {
      await writer.close();
      throw error;
    }
  }

  #guardWrites(file: GuardedFile, writer: StorageFile): StorageFile {
    return {
      path: writer.path,
      read: (into, position) => writer.read(into, position),
      dataSyncSync: () => writer.dataSyncSync(),
      dataSync: (done) => writer.dataSync(done),
      size: () => writer.size(),
      writeSync: (bytes, position) => {
        const sample = this.#beginWrite(file, bytes, position);
        writer.writeSync(bytes, position);
        file.sample = sample;
      },
      write: async (bytes, position) => {
        const sample = this.#beginWrite(file, bytes, position);
        await writer.write(bytes, position);
        file.sample = sample;
      },
      close: async () => {
        try {
          // If the file is gone, the next check reports it.
          const size = await retryShortages(() => this.#base.statSync!(file.path)?.size);
          file.status = { ...file.status, size: size ?? NaN };
        } catch (error) {
          throw (this.#failure ??= error as StorageError);
        } finally {
          file.writer = undefined;
          await writer.close();
        }
      },
    };
  }

  /** Verifies the previous write, so that this one can't hide that the file was overwritten. Returns the next sample. */
  #beginWrite(file: GuardedFile, bytes: Uint8Array, position: number): Sample {
    const { sample } = file;
    const overlaps =
      sample !== undefined &&
      position < sample.position + sample.bytes.length &&
      sample.position < position + bytes.length;
    try {
      this.#checkLastWrite(file);
    } catch (error) {
      if (findShortage(error) === undefined) throw error;
      // A shortage has prevented the check. Keep the old sample, so that it is verified before the next acknowledgment.
      if (!overlaps) return sample!;
    }
    if (overlaps) file.sample = undefined;
    return { position, bytes: Buffer.from(bytes.subarray(0, maxSampleBytes)) };
  }

  async #rename(from: string, to: string, recheck?: Recheck): Promise<void> {
    await this.checkAll();
    const file = this.#files.get(from);
    // Stop guarding the old name first, or a concurrent check would report the renamed file as missing.
    this.#files.delete(from);
    this.#files.delete(to);
    await this.#base.rename(from, to, this.#extend(recheck));
    if (file === undefined || !this.#isNeeded(to)) return;
    // FAT and some network file systems derive the inode number from the directory entry.
    const { ino } = await retryShortages(() => this.#stat(to));
    this.#files.set(to, Object.assign(file, { path: to, status: { ...file.status, ino } }));
  }

  async #unlink(path: string, recheck?: Recheck): Promise<void> {
    await this.checkAll();
    this.#files.delete(path);
    await this.#base.unlink(path, this.#extend(recheck));
  }

  /** Adds this guard's check to that of the caller, which may be the guard of a subdirectory. */
  #extend(recheck: Recheck | undefined): Recheck {
    return () => this.checkAll().then(recheck);
  }

  /** If a call has failed because the directory is gone, reports that instead of an I/O error. */
  readonly #explain = async (error: unknown): Promise<never> => {
    await this.checkAll();
    throw error;
  };

  #fail(path: string, change: string): never {
    throw (this.#failure ??= lostDataError(
      `${basename(path)} or its directory was ${change}`,
      path,
    ));
  }
}

/**
 * Manages the snapshots in a data directory: the latest committed one and those being written.
 *
 *     x.local.tmp -> fsync -> rename -> fsync directory -> verify -> delete older snapshot
 */

import { join } from "node:path";
import { StorageError } from "../../../lib/files/storageError.js";
import { type StorageFs, temporarySuffix } from "../../../lib/files/storageFs.js";
import type { LogEntry, SnapshotMeta } from "../../core/types.js";
import type { FailureLatch } from "../failureLatch.js";
import type { SnapshotKind, SnapshotReader, SnapshotWriter } from "../persister.js";
import { snapshotName, parseSnapshotName } from "./snapshotFormat.js";
import { FileSnapshotReader } from "./snapshotReader.js";
import { FileSnapshotWriter, type SnapshotWriterOptions } from "./snapshotWriter.js";

export class SnapshotStore {
  /** The latest snapshot that is durable and verified. */
  newest: SnapshotMeta | null = null;
  readonly directory: string;

  readonly #fs: StorageFs;
  readonly #storageId: Uint8Array;
  readonly #latch: FailureLatch;
  readonly #options: SnapshotWriterOptions;
  readonly #writers = new Map<SnapshotKind, FileSnapshotWriter | null>();
  /** Serializes commits. Settles when the last one finishes. */
  #committing: Promise<void> = Promise.resolve();

  constructor(
    fs: StorageFs,
    directory: string,
    storageId: Uint8Array,
    latch: FailureLatch,
    options: SnapshotWriterOptions,
  ) {
    this.#fs = fs;
    this.directory = directory;
    this.#storageId = storageId;
    this.#latch = latch;
    this.#options = options;
  }

  /** True while a snapshot has unsynced data. */
  get isWriting(): boolean {
    for (const writer of this.#writers.values()) if (writer?.isSynced !== true) return true;
    return false;
  }

  /** Call this with the entries that are appended to the log. */
  keepUpWith(entries: readonly LogEntry[]): void {
    this.#writers.get("local")?.keepUpWith(entries);
  }

  path(meta: SnapshotMeta): string {
    return join(this.directory, snapshotName(meta));
  }

  /** Verifies an entire snapshot and returns its stored metadata. @throws StorageError CORRUPT. */
  async verify(meta: SnapshotMeta): Promise<SnapshotMeta> {
    const reader = await this.#openFile(meta);
    try {
      await reader.verify();
      return reader.meta;
    } finally {
      await reader.close();
    }
  }

  async create(meta: SnapshotMeta, kind: SnapshotKind): Promise<SnapshotWriter> {
    this.#latch.check();
    if (this.#writers.has(kind)) {
      throw new StorageError("MISUSE", `a ${kind} snapshot is already being written`);
    }
    if (!Number.isSafeInteger(meta.index) || meta.index < 1 || !Number.isSafeInteger(meta.term)) {
      throw new StorageError("MISUSE", `invalid snapshot: index ${meta.index}, term ${meta.term}`);
    }
    this.#writers.set(kind, null);
    const path = `${this.path(meta)}.${kind}${temporarySuffix}`;
    return this.#latch.guard(path, async () => {
      const file = await this.#fs.open(path, "create");
      const outcome = {
        commit: () => this.#commit(meta, kind, path),
        abort: () => this.#abort(kind, path, writer),
      };
      const storageId = this.#storageId;
      const latch = this.#latch;
      const options = this.#options;
      const writer = new FileSnapshotWriter(file, meta, storageId, latch, outcome, options);
      this.#writers.set(kind, writer);
      return writer;
    });
  }

  async openNewest(): Promise<SnapshotReader | null> {
    for (;;) {
      this.#latch.check();
      const meta = this.newest;
      if (meta === null) return null;
      try {
        return await this.#openFile(meta);
      } catch (error) {
        // Retry only if a newer snapshot has replaced this one in the meantime.
        if (this.newest === meta) throw error;
      }
    }
  }

  /** Aborts the snapshots that are being written. */
  async close(): Promise<void> {
    for (const writer of this.#writers.values()) await writer?.abort();
    await this.#committing;
  }

  #openFile(meta: SnapshotMeta): Promise<FileSnapshotReader> {
    return FileSnapshotReader.open(this.#fs, this.path(meta), meta, this.#storageId);
  }

  async #commit(meta: SnapshotMeta, kind: SnapshotKind, path: string): Promise<void> {
    const done = this.#committing.then(() => this.#makeNewest(meta, path));
    this.#committing = done.catch(() => {});
    await done;
    this.#writers.delete(kind);
  }

  async #makeNewest(meta: SnapshotMeta, path: string): Promise<void> {
    // A newer snapshot was committed first, so this one is obsolete.
    if (this.newest !== null && this.newest.index >= meta.index) {
      await this.#fs.unlink(path);
      return;
    }
    await this.#fs.rename(path, this.path(meta));
    await this.#fs.syncDirectory(this.directory);
    await this.verify(meta);
    this.newest = meta;
    await this.removeOlder(meta);
  }

  /** Deletes the snapshots superseded by `than`. Open readers are not affected. */
  async removeOlder(than: SnapshotMeta): Promise<void> {
    let removed = false;
    for (const name of await this.#fs.list(this.directory)) {
      const meta = parseSnapshotName(name);
      if (meta === null || name === snapshotName(than) || meta.index > than.index) continue;
      await this.#fs.unlink(join(this.directory, name));
      removed = true;
    }
    if (removed) await this.#fs.syncDirectory(this.directory);
  }

  async #abort(kind: SnapshotKind, path: string, writer: FileSnapshotWriter): Promise<void> {
    if (this.#writers.get(kind) !== writer) return;
    this.#writers.delete(kind);
    try {
      await this.#fs.unlink(path);
    } catch {
      // Best effort: a leftover file is removed the next time the directory is opened.
    }
  }
}

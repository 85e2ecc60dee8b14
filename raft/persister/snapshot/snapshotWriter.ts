/** Writes a snapshot file under a temporary name. `SnapshotStore` renames it at the commit. */
import type { SnapshotMeta } from "../../core/types.js";
import { crc32c } from "../../../lib/crc32c.js";
import type { FailureLatch } from "../disk/failureLatch.js";
import type { SnapshotWriter } from "../persister.js";
import {
  encodeSnapshotEnd,
  encodeSnapshotHeader,
  snapshotBlockBytes,
  snapshotHeaderBytes,
  snapshotSeed,
} from "./snapshotFormat.js";
import { StorageError } from "../disk/storageError.js";
import { dataSync, type StorageFile } from "../disk/storageFs.js";

export interface SnapshotWriterOptions {
  /** Bytes of a write: the least, and the most when the disk or the event loop is busy. */
  readonly snapshotBufferBytes: number;
  readonly maxSnapshotBufferBytes: number;
  /** After a write that takes longer than this, the next one is twice as large. */
  readonly maxSnapshotWriteMs: number;
  /** Bytes between two syncs. Small, because the syncs of the log have to wait for them. */
  readonly snapshotSyncBytes: number;
  /** Milliseconds of a clock that never goes back. */
  readonly now: () => number;
}

/** What `SnapshotStore` does with the finished file. */
export interface SnapshotOutcome {
  /** Called when the whole file is written, synced and closed. */
  commit(): Promise<void>;
  /** Removes the file. Does nothing the second time. */
  abort(): Promise<void>;
}

type State = "writing" | "committing" | "committed" | "aborted";

export class FileSnapshotWriter implements SnapshotWriter {
  readonly meta: SnapshotMeta;

  readonly #file: StorageFile;
  readonly #latch: FailureLatch;
  readonly #outcome: SnapshotOutcome;
  readonly #options: SnapshotWriterOptions;
  readonly #seed: number;
  #buffer: Uint8Array;
  #buffered: number;
  /** Bytes in the buffer at which it is written. */
  #bufferBytes: number;
  /** Bytes of the file that are written, and how many of them are synced. */
  #written = 0;
  #synced = 0;
  /** Checksums of the full blocks; `#crc` is that of the current block. */
  readonly #crcs: number[] = [];
  #crc: number;
  #stateBytes = 0;
  #state: State = "writing";
  #isOpen = true;
  /** Settles with the last operation that was started. */
  #busy: Promise<void> = Promise.resolve();

  constructor(
    file: StorageFile,
    meta: SnapshotMeta,
    storageId: Uint8Array,
    latch: FailureLatch,
    outcome: SnapshotOutcome,
    options: SnapshotWriterOptions,
  ) {
    this.#file = file;
    this.meta = meta;
    this.#latch = latch;
    this.#outcome = outcome;
    this.#options = options;
    const header = encodeSnapshotHeader(storageId, meta);
    this.#bufferBytes = Math.max(options.snapshotBufferBytes, header.length);
    this.#buffer = new Uint8Array(this.#bufferBytes);
    this.#buffer.set(header);
    this.#buffered = header.length;
    this.#seed = snapshotSeed(header);
    this.#crc = this.#seed;
  }

  get size(): number {
    return this.#stateBytes;
  }

  async write(chunk: Uint8Array): Promise<void> {
    this.#mustBeWriting();
    this.#addToBlocks(chunk);
    await this.#inTurn(() => this.#append(chunk));
  }

  /** Whether everything that was written is on the disk. */
  get isSynced(): boolean {
    return this.#buffered === 0 && this.#synced === this.#written;
  }

  async sync(): Promise<void> {
    this.#mustBeWriting();
    await this.#inTurn(async () => {
      await this.#flush();
      await this.#sync();
    });
  }

  async commit(): Promise<void> {
    this.#mustBeWriting();
    this.#state = "committing";
    await this.#inTurn(async () => {
      if (this.#stateBytes % snapshotBlockBytes !== 0) this.#crcs.push(this.#crc);
      await this.#append(encodeSnapshotEnd(this.#stateBytes, this.#crcs, this.#seed));
      await this.#flush();
      await dataSync(this.#file);
      await this.#closeFile();
      await this.#outcome.commit();
      this.#state = "committed";
    });
  }

  async abort(): Promise<void> {
    if (this.#state === "writing") this.#state = "aborted";
    await this.#busy;
    if (this.#state === "committed") return;
    // An error of the close does no harm, since the file is removed.
    await this.#closeFile().catch(() => {});
    await this.#outcome.abort();
  }

  async #closeFile(): Promise<void> {
    if (!this.#isOpen) return;
    this.#isOpen = false;
    await this.#file.close();
  }

  /** Runs one operation after the other, so that the file is not closed during a write. */
  #inTurn(operation: () => Promise<void>): Promise<void> {
    const done = this.#busy.then(() => this.#latch.guard(this.#file.path, operation));
    this.#busy = done.catch(() => {});
    return done;
  }

  #mustBeWriting(): void {
    if (this.#state === "writing") return;
    throw new StorageError("MISUSE", `the snapshot is ${this.#state}`, { file: this.#file.path });
  }

  #addToBlocks(chunk: Uint8Array): void {
    for (let at = 0; at < chunk.length;) {
      const room = snapshotBlockBytes - (this.#stateBytes % snapshotBlockBytes);
      const end = Math.min(at + room, chunk.length);
      this.#crc = crc32c(chunk, at, end, this.#crc);
      this.#stateBytes += end - at;
      if (end - at === room) {
        this.#crcs.push(this.#crc);
        this.#crc = this.#seed;
      }
      at = end;
    }
  }

  async #append(bytes: Uint8Array): Promise<void> {
    for (let at = 0; at < bytes.length;) {
      const end = Math.min(at + this.#bufferBytes - this.#buffered, bytes.length);
      this.#buffer.set(bytes.subarray(at, end), this.#buffered);
      this.#buffered += end - at;
      at = end;
      if (this.#buffered === this.#bufferBytes) await this.#flush();
    }
  }

  async #flush(): Promise<void> {
    const startedAt = this.#options.now();
    await this.#file.write(this.#buffer.subarray(0, this.#buffered), this.#written);
    this.#written += this.#buffered;
    this.#buffered = 0;
    this.#adaptBuffer(this.#options.now() - startedAt);
    if (this.#written - this.#synced < this.#options.snapshotSyncBytes) return;
    await this.#sync();
  }

  async #sync(): Promise<void> {
    await dataSync(this.#file);
    this.#synced = this.#written;
  }

  /**
   * Each write takes a turn of the event loop. When turns are long, small writes would make the
   * snapshot so slow that the log grows faster than the snapshot can replace it.
   */
  #adaptBuffer(writeMs: number): void {
    const { snapshotBufferBytes, maxSnapshotBufferBytes, maxSnapshotWriteMs } = this.#options;
    const next = writeMs > maxSnapshotWriteMs ? this.#bufferBytes * 2 : this.#bufferBytes / 2;
    const least = Math.max(snapshotBufferBytes, snapshotHeaderBytes);
    this.#bufferBytes = Math.max(least, Math.min(maxSnapshotBufferBytes, Math.floor(next)));
    if (this.#bufferBytes > this.#buffer.length) this.#buffer = new Uint8Array(this.#bufferBytes);
  }
}

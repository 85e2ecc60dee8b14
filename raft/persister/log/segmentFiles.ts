/**
 * Manages the WAL segment files. The next segment is preallocated and zero-filled, so that an fsync does not have to
 * update metadata; this is 1.3 times as fast as syncing a growing or sparse file. With large batches, zero-filling
 * costs more than it saves because it doubles the write volume, so a sparse file is created instead.
 */

import { join } from "node:path";
import { corruptionError, StorageError } from "../../../lib/files/storageError.js";
import {
  dataSync,
  type StorageFile,
  type StorageFs,
  temporarySuffix,
  withFile,
} from "../../../lib/files/storageFs.js";
import { allocateBytes } from "../../../lib/freshBytes.js";
import type { LogEntry } from "../../core/types.js";
import type { Extent } from "./logIndex.js";
import { decodeEntries, holdsEntries, readRecord } from "./record.js";
import {
  encodeSegmentHeader,
  encodeSegmentMark,
  getSegmentBytes,
  segmentIdentity,
  type SegmentMark,
  segmentMarkAt,
  segmentName,
} from "./segment.js";

/** Zeros are written and synced in chunks of this size, which bounds the delay for concurrent WAL fsyncs. */
const zeros = new Uint8Array(512 * 1024);

interface Segment {
  readonly sequence: number;
  /** The highest entry index written to the segment, including overwritten entries. */
  lastIndex: number;
}

export class SegmentFiles {
  /** Called before a segment file is created. */
  onCreate: () => void = () => {};
  /** A progress counter, incremented for each write during preallocation. */
  steps = 0;

  readonly #fs: StorageFs;
  readonly #directory: string;
  readonly #storageId: Uint8Array;
  readonly #segmentBytes: number;
  /** In sequence order. The last segment is the active one. */
  readonly #segments: Segment[] = [];
  readonly #open = new Map<number, StorageFile>();
  readonly #preparing = new Map<number, Promise<void>>();
  /** Serializes deletions, so that segments are deleted oldest first. */
  #deleting: Promise<void> = Promise.resolve();

  constructor(fs: StorageFs, directory: string, storageId: Uint8Array, segmentBytes: number) {
    this.#fs = fs;
    this.#directory = directory;
    this.#storageId = storageId;
    this.#segmentBytes = segmentBytes;
  }

  path(sequence: number): string {
    return join(this.#directory, segmentName(sequence));
  }

  /** True while a segment is being preallocated. */
  get isPreparing(): boolean {
    return this.#preparing.size > 0;
  }

  /** Registers a segment that was found during recovery or is about to be written. */
  add(sequence: number, lastIndex = 0): void {
    this.#segments.push({ sequence, lastIndex });
  }

  /** Records that the active segment contains an entry with this index. */
  note(lastIndex: number): void {
    const newest = this.#segments.at(-1)!;
    if (lastIndex > newest.lastIndex) newest.lastIndex = lastIndex;
  }

  /** Returns the segment's open file, or null if it is not available. */
  ready(sequence: number): StorageFile | null {
    return this.#open.get(sequence) ?? null;
  }

  async reopen(sequence: number): Promise<StorageFile> {
    const file = await this.#fs.open(this.path(sequence), "update");
    this.#open.set(sequence, file);
    return file;
  }

  /**
   * Creates a segment file and resolves when it is durable. Idempotent.
   * @param sparse if true, skips zero-filling.
   */
  prepare(sequence: number, sparse = false): Promise<void> {
    if (this.#open.has(sequence)) return Promise.resolve();
    let made = this.#preparing.get(sequence);
    if (made === undefined) {
      // Create segments in order, because recovery treats a gap in the sequence as a lost file.
      const before = this.#preparing.get(sequence - 1) ?? Promise.resolve();
      made = before
        .then(() => this.#create(sequence, sparse))
        .finally(() => this.#preparing.delete(sequence));
      this.#preparing.set(sequence, made);
    }
    return made;
  }

  /**
   * Reads and verifies the entries in `extents`, which must be durable and in one segment.
   * @throws StorageError CORRUPT, or the error of the file system.
   */
  async readEntries(extents: readonly Extent[]): Promise<LogEntry[]> {
    const { sequence, start: base } = extents[0]!;
    const path = this.path(sequence);
    const buffer = allocateBytes(extents.at(-1)!.end - base);
    const length = await withFile(this.#fs, path, "read", (file) => file.read(buffer, base));
    const bytes = buffer.subarray(0, length);
    const identity = segmentIdentity(this.#storageId, sequence);
    const entries: LogEntry[] = [];
    for (const { start, firstIndex, lastIndex } of extents) {
      for (let at = start - base, next = firstIndex; next <= lastIndex;) {
        const record = readRecord(bytes, identity, at, Infinity, base);
        if (record === null) throw corruptionError("corrupt synced record", path, base + at);
        at = record.end;
        if (!holdsEntries(record)) continue;
        // The first record may start with compacted entries, and the last may end with overwritten ones.
        for (const entry of decodeEntries(bytes.subarray(record.payloadStart, record.payloadEnd))) {
          if (entry.index !== next || next > lastIndex) continue;
          entries.push(entry);
          next++;
        }
      }
    }
    return entries;
  }

  /** Updates an open segment's sync mark. */
  mark(sequence: number, mark: SegmentMark): void {
    const bytes = encodeSegmentMark(segmentIdentity(this.#storageId, sequence), mark);
    this.#open.get(sequence)?.writeSync(bytes, segmentMarkAt);
  }

  /** Like `mark`, followed by an fsync. */
  async markDurably(sequence: number, mark: SegmentMark): Promise<void> {
    const file = this.#open.get(sequence);
    if (file === undefined) return;
    this.mark(sequence, mark);
    await dataSync(file);
  }

  /** Closes a segment that is complete and synced. */
  async finish(sequence: number): Promise<void> {
    const file = this.#open.get(sequence);
    this.#open.delete(sequence);
    await file?.close();
  }

  /** Deletes the oldest segments before `sequence` that contain no entry after `throughIndex`. */
  deleteThrough(throughIndex: number, sequence: number): Promise<void> {
    this.#deleting = this.#deleting.then(() => this.#deleteOldest(throughIndex, sequence));
    return this.#deleting;
  }

  /** Waits for pending creations and deletions, then closes all open files. */
  async close(): Promise<void> {
    await Promise.allSettled([...this.#preparing.values(), this.#deleting]);
    for (const sequence of this.#open.keys()) await this.finish(sequence);
  }

  async #deleteOldest(throughIndex: number, sequence: number): Promise<void> {
    for (;;) {
      const oldest = this.#segments[0];
      if (oldest === undefined || oldest.sequence >= sequence) return;
      if (oldest.lastIndex > throughIndex) return;
      this.#segments.shift();
      await this.finish(oldest.sequence);
      await this.#fs.unlink(this.path(oldest.sequence));
      // Sync after each deletion, or a crash could resurrect an older segment and leave a gap after it.
      await this.#fs.syncDirectory(this.#directory);
    }
  }

  async #create(sequence: number, sparse: boolean): Promise<void> {
    this.onCreate();
    const path = this.path(sequence);
    const file = await this.#fs.open(path + temporarySuffix, "create");
    try {
      const size = getSegmentBytes(sequence, this.#segmentBytes);
      const header = encodeSegmentHeader(this.#storageId, sequence, size);
      const filledFrom = sparse ? size - 1 : header.length;
      await writeZeros(file, filledFrom, size, () => this.steps++);
      await file.write(header, 0);
      await dataSync(file);
      await this.#fs.rename(path + temporarySuffix, path);
      await this.#fs.syncDirectory(this.#directory);
    } catch (error) {
      await file.close();
      throw error;
    }
    this.#open.set(sequence, file);
  }
}

/**
 * Writes zeros in chunks, syncing between chunks, because a concurrent WAL fsync has to wait for all outstanding writes
 * on the disk.
 */
export async function writeZeros(
  file: StorageFile,
  from: number,
  to: number,
  onStep: () => void = () => {},
): Promise<void> {
  for (let at = from; at < to; at += zeros.length) {
    if (at > from) await dataSync(file);
    await file.write(zeros.subarray(0, Math.min(zeros.length, to - at)), at);
    onStep();
  }
}

/** @throws StorageError MISUSE if the segment size is out of range. */
export function checkSegmentBytes(segmentBytes: number): void {
  if (Number.isSafeInteger(segmentBytes) && segmentBytes >= 4096 && segmentBytes <= 2 ** 30) return;
  throw new StorageError("MISUSE", `segmentBytes is ${segmentBytes}; it must be 4 KiB to 1 GiB`);
}

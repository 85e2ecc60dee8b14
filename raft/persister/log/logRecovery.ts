/** WAL recovery at startup: reads the log, truncates a torn final write, and syncs the rest. */

import { basename, dirname } from "node:path";
import { dataSync, replaceFile, type StorageFs, withFile } from "../../../lib/files/storageFs.js";
import type { LogPosition } from "./batchQueue.js";
import type { LogIndex } from "./logIndex.js";
import { hasRecords, LogReader, type SegmentReading, tornSegment } from "./logReader.js";
import type { ReplayedLog } from "./logReplay.js";
import { getSegmentBytes, segmentHeaderBytes } from "./segment.js";
import { type SegmentFiles, writeZeros } from "./segmentFiles.js";

const maxQuarantined = 9;

/**
 * Returns the quarantine path for a corrupt or torn file. At most nine copies are kept. After that, the newest is
 * overwritten, because the earliest are the most useful for diagnosis.
 * @param names the files already in the directory.
 */
export function getQuarantinePath(path: string, names: readonly string[]): string {
  let quarantinePath = `${path}.broken`;
  for (let copy = 2; copy <= maxQuarantined && names.includes(basename(quarantinePath)); copy++) {
    quarantinePath = `${path}.broken-${copy}`;
  }
  return quarantinePath;
}

/**
 * Logs the repairs made during recovery.
 * @inline
 */
export type StorageLog = (message: string, fields: Readonly<Record<string, unknown>>) => void;

export interface LogRecoveryOptions {
  readonly segmentBytes: number;
  readonly maxRecordBytes: number;
  readonly maxRecoveredBytes: number;
  readonly storageId: Uint8Array;
  readonly log: StorageLog;
}

export interface RecoveredLog extends ReplayedLog {
  readonly index: LogIndex;
  readonly position: LogPosition;
}

export class LogRecovery {
  readonly #fs: StorageFs;
  readonly #files: SegmentFiles;
  readonly #options: LogRecoveryOptions;
  readonly #reader: LogReader;

  constructor(fs: StorageFs, files: SegmentFiles, options: LogRecoveryOptions) {
    this.#fs = fs;
    this.#files = files;
    this.#options = options;
    this.#reader = new LogReader(fs, { ...options, path: (sequence) => files.path(sequence) });
  }

  /** @throws StorageError for any corruption other than a torn final write. */
  async run(names: readonly string[]): Promise<RecoveredLog> {
    const readings = await this.#reader.readAll(names, (error) => {
      throw error;
    });
    for (const { sequence, lastIndex } of readings.filter(hasRecords)) {
      this.#files.add(sequence, lastIndex);
    }
    const torn = tornSegment(readings);
    if (torn !== null) await this.#truncateTornTail(torn, names);
    await this.#makeDurable(readings.findLast(hasRecords)!);
    const replay = this.#reader.parts[0]!;
    const { hardState, last, index } = replay;
    const position = await this.#openCurrent(readings);
    const commitHint = readings.findLast((reading) => reading.commitHint)?.commitHint;
    return { ...replay.finish(), index, position: { ...position, hardState, last, commitHint } };
  }

  /**
   * Rewrites and syncs the tail of the log, which a killed process may have left only in the page cache. The rewrite is
   * needed because a failed fsync marks dirty pages as clean, so a second fsync would skip them.
   */
  async #makeDurable({ sequence, bytes, end, marked }: SegmentReading): Promise<void> {
    const from = Math.max(marked, segmentHeaderBytes);
    if (from >= end) return;
    await withFile(this.#fs, this.#files.path(sequence), "update", async (file) => {
      await file.write(bytes.subarray(from, end), from);
      await dataSync(file);
    });
  }

  /**
   * Quarantines the torn bytes, then atomically replaces the segment with a copy that omits them. Zeroing them in place
   * would be unsafe: if that fsync failed, the next recovery could read zeros from the page cache while the disk still
   * holds the torn bytes.
   */
  async #truncateTornTail(tail: SegmentReading, names: readonly string[]): Promise<void> {
    const path = this.#files.path(tail.sequence);
    const torn = tail.bytes.subarray(tail.end, tail.contentEnd);
    const quarantinePath = getQuarantinePath(path, names);
    this.#options.log("truncated a torn write at the end of the WAL", {
      file: path,
      offset: tail.end,
      bytes: torn.length,
      quarantinePath,
    });
    await withFile(this.#fs, quarantinePath, "create", async (file) => {
      await file.write(torn, 0);
      await dataSync(file);
    });
    await this.#fs.syncDirectory(dirname(quarantinePath));
    const size = getSegmentBytes(tail.sequence, this.#options.segmentBytes);
    await replaceFile(this.#fs, path, async (file) => {
      await file.write(tail.bytes.subarray(0, tail.end), 0);
      // Zero the rest of the segment, so that stale records cannot reappear when the log grows.
      await writeZeros(file, tail.end, Math.max(size, tail.bytes.length));
    });
  }

  /** Opens the segment in which writing resumes, and any preallocated segments after it. */
  async #openCurrent(
    readings: readonly SegmentReading[],
  ): Promise<Pick<LogPosition, "sequence" | "offset">> {
    const last = readings.findLast(hasRecords)!;
    const sequence = last.sealed ? last.sequence + 1 : last.sequence;
    for (const reading of readings) {
      if (reading.sequence >= sequence) await this.#files.reopen(reading.sequence);
    }
    if (last.sealed) this.#files.add(sequence);
    return { sequence, offset: last.sealed ? segmentHeaderBytes : last.end };
  }
}

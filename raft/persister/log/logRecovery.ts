/** Reads the log at a start, removes a last write that a crash tore, and syncs the rest. */
import { basename, dirname } from "node:path";
import type { LogEntry, HardState } from "../../core/types.js";
import { dataSync, replaceFile, type StorageFs, withFile } from "../disk/storageFs.js";
import type { LogPosition } from "./batchQueue.js";
import { hasRecords, LogReader, type SegmentReading, tornSegment } from "./logReader.js";
import type { LogEnd } from "./record.js";
import { segmentHeaderBytes } from "./segment.js";
import { type SegmentFiles, writeZeros } from "./segmentFiles.js";

const maxQuarantined = 9;

/**
 * A new name for a damaged or torn file that recovery keeps for the operator. The first copies tell
 * most and are kept; after the ninth, each new copy replaces the last one.
 * @param names the files that are in the directory already.
 */
export function asidePath(path: string, names: readonly string[]): string {
  let aside = `${path}.broken`;
  for (let copy = 2; copy <= maxQuarantined && names.includes(basename(aside)); copy++) {
    aside = `${path}.broken-${copy}`;
  }
  return aside;
}

/** Tells the operator what recovery has repaired. */
export type StorageLog = (message: string, fields: Readonly<Record<string, unknown>>) => void;

export interface LogRecoveryOptions {
  readonly segmentBytes: number;
  readonly maxRecordBytes: number;
  readonly storageId: Uint8Array;
  readonly log: StorageLog;
}

export interface RecoveredLog {
  readonly hardState: HardState;
  readonly last: LogEnd;
  readonly entries: LogEntry[];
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

  /** @throws StorageError for everything that a crash alone can't have caused. */
  async run(names: readonly string[]): Promise<RecoveredLog> {
    const readings = await this.#reader.readAll(names, (error) => {
      throw error;
    });
    for (const { sequence, lastIndex } of readings.filter(hasRecords)) {
      this.#files.add(sequence, lastIndex);
    }
    const torn = tornSegment(readings);
    if (torn !== null) await this.#cut(torn, names);
    await this.#makeDurable(readings.findLast(hasRecords)!);
    const { hardState, entries, last } = this.#reader.parts[0]!;
    const position = await this.#openCurrent(readings);
    return { hardState, last, entries, position: { ...position, hardState, last } };
  }

  /**
   * Writes and syncs the end of the log again. A killed process may have written it without a sync,
   * so that it is only in the page cache, and from here on it counts as durable. A sync alone is not
   * enough: after a failed sync the kernel takes pages for clean that never reached the disk.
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
   * Copies the torn bytes to another file, then replaces the segment by one that ends before them.
   * Overwriting them with zeros would not do: if that sync failed, the next recovery could read the
   * zeros from the page cache, while the disk still has the torn bytes.
   */
  async #cut(tail: SegmentReading, names: readonly string[]): Promise<void> {
    const path = this.#files.path(tail.sequence);
    const torn = tail.bytes.subarray(tail.end, tail.contentEnd);
    const aside = asidePath(path, names);
    this.#options.log("cut a torn write off the log", {
      file: path,
      offset: tail.end,
      bytes: torn.length,
      keptIn: aside,
    });
    await withFile(this.#fs, aside, "create", async (file) => {
      await file.write(torn, 0);
      await dataSync(file);
    });
    await this.#fs.syncDirectory(dirname(aside));
    await replaceFile(this.#fs, path, async (file) => {
      await file.write(tail.bytes.subarray(0, tail.end), 0);
      // Zeros, since a valid old record there would count again once the log has grown up to it.
      await writeZeros(file, tail.end, Math.max(this.#options.segmentBytes, tail.bytes.length));
    });
  }

  /** Opens the segment where the log continues, and those that were made in advance after it. */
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

/** Reads the entire WAL of a data directory and detects corruption, without modifying any file. */

import { noBytes } from "../../../lib/bytes.js";
import {
  corruptionAdvice,
  corruptionError,
  StorageError,
} from "../../../lib/files/storageError.js";
import { type StorageFs, withFile } from "../../../lib/files/storageFs.js";
import { LogReplay } from "./logReplay.js";
import {
  checkSegmentHeader,
  readSegmentMark,
  segmentHeaderBytes,
  segmentIdentity,
  type SegmentMark,
  segmentSequence,
} from "./segment.js";
import { type ScanResult, scanSegment } from "./segmentScan.js";

export interface LogReaderOptions {
  readonly maxRecordBytes: number;
  /** Size of the newest entries to keep in memory. */
  readonly maxRecoveredBytes: number;
  readonly storageId: Uint8Array;
  /** Returns the path of a segment file. */
  readonly path: (sequence: number) => string;
}

export interface SegmentReading extends ScanResult, SegmentMark {
  readonly sequence: number;
  /** The contents of the file. Released as soon as a later segment is found to have records. */
  bytes: Uint8Array;
  readonly fileBytes: number;
  readonly sealed: boolean;
  /** The lowest entry index in the segment, including overwritten entries; 0 if there are none. */
  readonly firstIndex: number;
  /** The highest entry index in the segment, including overwritten entries; 0 if there are none. */
  readonly lastIndex: number;
}

/** Called for corruption that is not a torn write. Reading continues unless the callback throws. */
export type OnCorruption = (error: StorageError) => void;

export class LogReader {
  /** The replayed log: one part, or several if corruption splits it. */
  readonly parts: LogReplay[] = [];
  readonly #fs: StorageFs;
  readonly #options: LogReaderOptions;

  constructor(fs: StorageFs, options: LogReaderOptions) {
    this.#fs = fs;
    this.#options = options;
  }

  /** Reads all segments in `names` in order, omitting those with an invalid record. */
  async readAll(names: readonly string[], onCorruption: OnCorruption): Promise<SegmentReading[]> {
    const sequences = this.#sequences(names, onCorruption);
    const readings: SegmentReading[] = [];
    let before: SegmentReading | null = null;
    let reading = sequences.length === 0 ? null : this.#readBytes(sequences[0]!);
    for (const [at, sequence] of sequences.entries()) {
      const current = reading!;
      const next = sequences[at + 1];
      // Read ahead while this file's checksums are being verified.
      if (next !== undefined) reading = this.#readBytes(next);
      if (before?.sequence !== sequence - 1) before = null;
      const found = await this.#scan(sequence, current, before?.sealed === true, onCorruption);
      if (found !== null && hasRecords(found)) for (const old of readings) old.bytes = noBytes;
      if (found !== null) readings.push(found);
      if (found !== null && before !== null && hasContent(found))
        this.#checkSealed(before, onCorruption);
      before = found !== null && this.#checkEnd(found, onCorruption) ? found : null;
    }
    this.#checkComplete(sequences, readings, onCorruption);
    return readings;
  }

  #sequences(names: readonly string[], onCorruption: OnCorruption): number[] {
    const found = names.map(segmentSequence).filter((sequence) => sequence !== null);
    found.sort((a, b) => a - b);
    if (found.length === 0) onCorruption(this.#missing(1));
    found.forEach((sequence, at) => {
      if (at > 0 && sequence !== found[at - 1]! + 1)
        onCorruption(this.#missing(found[at - 1]! + 1));
    });
    return found;
  }

  /**
   * Returns null if the file is unreadable or contains an invalid record.
   * @param follows true if the segment must continue where the previous one ended.
   */
  async #scan(
    sequence: number,
    reading: Promise<Uint8Array>,
    follows: boolean,
    onCorruption: OnCorruption,
  ): Promise<SegmentReading | null> {
    const { storageId, maxRecordBytes, maxRecoveredBytes } = this.#options;
    const path = this.#options.path(sequence);
    const replay = (follows ? this.parts.at(-1) : undefined) ?? new LogReplay(maxRecoveredBytes);
    try {
      const bytes = await reading;
      checkSegmentHeader(bytes, storageId, sequence, path);
      replay.beginSegment(bytes, sequence, path, !follows);
      const identity = segmentIdentity(storageId, sequence);
      const result = scanSegment(bytes, identity, maxRecordBytes, replay.visit);
      // A preallocated segment is empty and does not belong to any part of the log.
      if (result.end > segmentHeaderBytes && !follows) this.parts.push(replay);
      const { sealed, firstIndexOfSegment: firstIndex, lastIndexOfSegment: lastIndex } = replay;
      const mark = readSegmentMark(bytes, identity);
      const fileBytes = bytes.length;
      return { ...result, ...mark, sequence, bytes, fileBytes, sealed, firstIndex, lastIndex };
    } catch (error) {
      if (!(error instanceof StorageError)) throw error;
      onCorruption(error);
      return null;
    }
  }

  #checkEnd(
    { sequence, end, provedBy, marked }: SegmentReading,
    onCorruption: OnCorruption,
  ): boolean {
    const path = this.#options.path(sequence);
    if (provedBy !== null) {
      const why = `corrupt synced record (followed by a later write at byte ${provedBy})`;
      onCorruption(corruptionError(why, path, end));
    } else if (marked > end) {
      onCorruption(
        corruptionError(`unexpected end of log: synced up to byte ${marked}`, path, end),
      );
    } else {
      return true;
    }
    return false;
  }

  #readBytes(sequence: number): Promise<Uint8Array> {
    const reading = this.#readFile(this.#options.path(sequence));
    // Avoid an unhandled rejection if `readAll` throws before awaiting this promise.
    reading.catch(() => {});
    return reading;
  }

  #readFile(path: string): Promise<Uint8Array> {
    return withFile(this.#fs, path, "read", async (file) => {
      const size = await file.size();
      const maxSize = 2 ** 30 + this.#options.maxRecordBytes;
      if (size > maxSize) throw corruptionError(`segment too large (${size} bytes)`, path, maxSize);
      const bytes = new Uint8Array(Buffer.allocUnsafeSlow(size).buffer);
      return bytes.subarray(0, await file.read(bytes, 0));
    });
  }

  /** Checks that a non-final segment is sealed. The seal is always synced before the next segment is written. */
  #checkSealed(before: SegmentReading, onCorruption: OnCorruption): void {
    if (before.sealed) return;
    const why = "unsealed segment is followed by another segment";
    onCorruption(corruptionError(why, this.#options.path(before.sequence), before.end));
  }

  #checkComplete(
    sequences: readonly number[],
    readings: readonly SegmentReading[],
    onCorruption: OnCorruption,
  ): void {
    const last = readings.findLast(hasRecords);
    const [first] = sequences;
    if (last === undefined && readings.length === sequences.length && first !== undefined) {
      const path = this.#options.path(first);
      onCorruption(corruptionError("log contains no records", path, segmentHeaderBytes));
    }
    // The next segment is always created before the seal is written, so it must exist.
    if (last?.sealed === true && last.sequence === sequences.at(-1)) {
      onCorruption(this.#missing(last.sequence + 1));
    }
  }

  #missing(sequence: number): StorageError {
    const why = `WAL segment ${sequence} is missing; ${corruptionAdvice}`;
    return new StorageError("MISSING", why, { file: this.#options.path(sequence) });
  }
}

export function hasRecords({ end }: SegmentReading): boolean {
  return end > segmentHeaderBytes;
}

function hasContent({ contentEnd }: SegmentReading): boolean {
  return contentEnd > segmentHeaderBytes;
}

/** Returns the segment that ends in a torn write, or null. */
export function tornSegment(readings: readonly SegmentReading[]): SegmentReading | null {
  const newest = readings.findLast(hasContent);
  if (newest === undefined || newest.sealed || newest.contentEnd === newest.end) return null;
  return newest;
}

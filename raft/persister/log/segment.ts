/**
 * The format of a WAL segment: its file name, header, sync mark, and the identity that seeds all of its checksums. See
 * docs/reference/storage.md for the layout.
 */

import { getU32, getU64, MiB, putU32, putU64 } from "../../../lib/bytes.js";
import { crc32 } from "../../../lib/crc32.js";
import { checkFileFormat, finishHeader, parseFileFormat } from "../../../lib/files/fileFormat.js";
import { corruptionError, StorageError } from "../../../lib/files/storageError.js";
import type { CommitHint } from "../../core/types.js";
import { storageIdBytes } from "../storageIdentity.js";

/** Combined size of the header and the sync mark. Records start at this offset. */
export const segmentHeaderBytes = 128;
const MAGIC = Buffer.from("RAFTWAL\0", "latin1");
const SIZE_AT = 40;
/**
 * Offset of the sync mark. It is in the header's sector, so that a torn write at the tail of the log cannot affect it.
 */
export const segmentMarkAt = 64;
const MARK_BYTES = 64;
const MARK_CRC_AT = 60;

/** Binds records to their segment, so that a block from another segment fails its checksum. */
export interface SegmentIdentity {
  readonly sequence: number;
  /** The checksum of the storage ID and sequence number, used as the seed of every record checksum. */
  readonly seed: number;
  /** The leading bytes of every record, which let a scan find candidate record boundaries. */
  readonly tag: number;
}

export function segmentIdentity(storageId: Uint8Array, sequence: number): SegmentIdentity {
  const bytes = new Uint8Array(storageIdBytes + 8);
  bytes.set(storageId);
  putU64(bytes, storageIdBytes, sequence);
  const seed = crc32(bytes);
  // Force the tag to be nonzero, because unused space in a segment is zero-filled.
  return { sequence, seed, tag: (seed | 1) >>> 0 };
}

/**
 * The first segment has 1 MiB, so that a small store takes little space. The size then doubles up to `segmentBytes`,
 * because a busy log would fill a small segment before a much larger one has been preallocated.
 */
export function getSegmentBytes(sequence: number, segmentBytes: number): number {
  return Math.min(MiB * 2 ** (sequence - 1), segmentBytes);
}

export function segmentName(sequence: number): string {
  return `wal-${sequence.toString().padStart(16, "0")}.log`;
}

/** Parses the sequence number from a segment file name. Returns null for other files. */
export function segmentSequence(name: string): number | null {
  const match = /^wal-(\d{16})\.log$/.exec(name);
  return match === null ? null : Number(match[1]);
}

/** @param size the initial file size in bytes. A segment never shrinks. */
export function encodeSegmentHeader(
  storageId: Uint8Array,
  sequence: number,
  size: number,
): Uint8Array {
  const header = new Uint8Array(segmentHeaderBytes);
  putU32(header, 12, segmentHeaderBytes);
  header.set(storageId, 16);
  putU64(header, 32, sequence);
  putU64(header, SIZE_AT, size);
  return finishHeader(header, MAGIC);
}

/** @throws StorageError unless `bytes` starts with a valid header for this storage ID and sequence. */
export function checkSegmentHeader(
  bytes: Uint8Array,
  storageId: Uint8Array,
  sequence: number,
  file: string,
): void {
  if (bytes.length < segmentHeaderBytes) throw corruptionError("missing segment header", file, 0);
  const format = parseFileFormat(bytes, MAGIC);
  if (format === null) throw corruptionError("corrupt segment header", file, 0);
  checkFileFormat(format, file);
  const id = bytes.subarray(16, 16 + storageIdBytes);
  if (Buffer.compare(id, storageId) !== 0) {
    throw new StorageError("FOREIGN", "storage ID mismatch in the segment header", {
      file,
      offset: 16,
    });
  }
  const found = getU64(bytes, 32);
  if (found !== sequence) {
    const explanation = `segment sequence number ${found} does not match the file name`;
    throw new StorageError("FOREIGN", explanation, { file, offset: 32 });
  }
  const size = getU64(bytes, SIZE_AT);
  if (bytes.length < size) {
    const explanation = `truncated segment: expected ${size} bytes, found ${bytes.length}`;
    throw corruptionError(explanation, file, bytes.length);
  }
}

/** Returns the storage ID from a segment header, or null if the header is corrupt. */
export function readStorageId(header: Uint8Array): Uint8Array | null {
  return parseFileFormat(header, MAGIC) === null ? null : header.slice(16, 16 + storageIdBytes);
}

/** The contents of the sync mark, which is rewritten in place periodically. */
export interface SegmentMark {
  /**
   * All data before this offset was synced, which lets recovery distinguish corruption at the tail of the log from a
   * torn write. 0 if the mark is absent or torn.
   */
  readonly marked: number;
  readonly commitHint?: CommitHint | undefined;
}

export function encodeSegmentMark(
  { seed }: SegmentIdentity,
  { marked, commitHint }: SegmentMark,
): Uint8Array {
  const mark = new Uint8Array(MARK_BYTES);
  putU64(mark, 0, marked);
  putU64(mark, 8, commitHint?.index ?? 0);
  putU64(mark, 16, commitHint?.term ?? 0);
  putU32(mark, MARK_CRC_AT, crc32(mark, 0, MARK_CRC_AT, seed));
  return mark;
}

export function readSegmentMark(segment: Uint8Array, { seed }: SegmentIdentity): SegmentMark {
  const mark = segment.subarray(segmentMarkAt, segmentMarkAt + MARK_BYTES);
  const isIntact =
    mark.length === MARK_BYTES && getU32(mark, MARK_CRC_AT) === crc32(mark, 0, MARK_CRC_AT, seed);
  if (!isIntact) return { marked: 0 };
  const hint = { index: getU64(mark, 8), term: getU64(mark, 16) };
  return { marked: getU64(mark, 0), commitHint: hint.index === 0 ? undefined : hint };
}

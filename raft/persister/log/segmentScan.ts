/**
 * Scans a segment's records and determines whether they end in a torn write or in corruption.
 *
 *     | header | valid records ... | end: no valid record |  ... rest ...  |
 *
 * A crash can tear only the last batch, because each batch is written after all earlier ones are synced. The disk may
 * persist a torn batch's blocks out of order, so valid records can appear after `end`. If their `batchStart` is at or
 * before `end`, they belong to the torn batch. Otherwise they belong to a later batch, which proves that the bytes at
 * `end` had been synced and are corrupt.
 */

import { findContentEnd } from "../../../lib/bytes.js";
import { readRecord, recordAlignment, type RecordView } from "./record.js";
import { type SegmentIdentity, segmentHeaderBytes } from "./segment.js";

export interface ScanResult {
  /** The end offset of the last valid record. */
  readonly end: number;
  /** Offset of a later record that proves that the bytes at `end` are corrupt, or null. */
  readonly provedBy: number | null;
  /** The offset after the last nonzero byte, and at least `end`. */
  readonly contentEnd: number;
}

/** Calls `visit` with each valid record in order. */
export function scanSegment(
  segment: Uint8Array,
  identity: SegmentIdentity,
  maxRecordBytes: number,
  visit: (record: RecordView) => void,
): ScanResult {
  let end = segmentHeaderBytes;
  for (;;) {
    const record = readRecord(segment, identity, end, maxRecordBytes);
    if (record === null) break;
    visit(record);
    end = record.end;
  }
  const provedBy = findLaterBatch(segment, identity, end, maxRecordBytes);
  return { end, provedBy, contentEnd: findContentEnd(segment, end) };
}

/** Finds the first valid record after `end` that belongs to a later batch than the bytes at `end`. */
function findLaterBatch(
  segment: Uint8Array,
  identity: SegmentIdentity,
  end: number,
  maxRecordBytes: number,
): number | null {
  // Use `indexOf` to find candidate tags quickly, and fully validate only those offsets.
  const words = new Uint32Array(segment.buffer, segment.byteOffset, segment.length >>> 2);
  let word = end >>> 2;
  while ((word = words.indexOf(identity.tag, word)) !== -1) {
    const offset = word * 4;
    const record =
      offset % recordAlignment === 0 ? readRecord(segment, identity, offset, maxRecordBytes) : null;
    if (record !== null && record.batchStart > end) return offset;
    word = record === null ? word + 1 : record.end >>> 2;
  }
  return null;
}

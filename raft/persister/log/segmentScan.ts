/**
 * Reads a segment's records, and finds out whether a crash or damage ended them.
 *
 *     | header | valid records ... | end: no valid record |  ... rest ...  |
 *
 * A crash can only tear the last batch, since a batch is written after all before it were synced.
 * The disk may have kept later blocks of the torn batch and lost earlier ones, so there may be valid
 * records in the rest. Their `batchStart` decides: at or before `end` they belong to the torn batch.
 * After `end` they belong to a later batch, so the bytes at `end` had been synced, and are damaged.
 */
import { endOfContent } from "../../../lib/bytes.js";
import { readRecord, recordAlignment, type RecordView } from "./record.js";
import { type SegmentIdentity, segmentHeaderBytes } from "./segment.js";

export interface ScanResult {
  /** Where the last valid record ends. */
  readonly end: number;
  /** Offset of a record that proves the bytes at `end` to be damaged; null when there is none. */
  readonly provedBy: number | null;
  /** The offset after the last byte that is not 0, or `end`. */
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
  return { end, provedBy, contentEnd: endOfContent(segment, end) };
}

/** The first valid record after `end` that belongs to a later batch than the bytes at `end`. */
function findLaterBatch(
  segment: Uint8Array,
  identity: SegmentIdentity,
  end: number,
  maxRecordBytes: number,
): number | null {
  // `indexOf` finds the tags fast; only places that have one are checked in full.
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

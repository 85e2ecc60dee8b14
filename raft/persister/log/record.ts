/**
 * A WAL record consists of a 24-byte header and a payload, zero-padded to a multiple of 8 bytes.
 *
 *      0 tag          the segment's tag; never 0
 *      4 crc          CRC-32 of the rest, seeded with the segment's identity
 *      8 length       payload length
 *     12 offset       offset of this record in its segment
 *     16 batchStart   offset of the first record of the same write
 *     20 type, 0, 0, 0
 *
 * All data before `batchStart` had been synced when the record was written. This lets recovery distinguish a torn write
 * from corruption of acknowledged data.
 *
 * `Batch` encodes records, and `readRecord` decodes them.
 */

import { getU32, getU64, putU32, putU64 } from "../../../lib/bytes.js";
import { crc32 } from "../../../lib/crc32.js";
import type { HardState, LogEntry } from "../../core/types.js";
import type { SegmentIdentity } from "./segment.js";

export const recordHeaderBytes = 24;
export const recordAlignment = 8;

export const RecordType = {
  /** The first record of each segment. Holds the current hard state and the last index and term. */
  start: 1,
  hardState: 2,
  /** Entries of a single term. They overwrite any entries at or after the first entry's index. */
  entries: 3,
  /** Clears the log. Holds the index and term that precede the next entry. */
  reset: 4,
  /** The last record of a segment. Guarantees that the next segment exists. */
  seal: 5,
  /** Marks a clean shutdown: all data before this record was synced. */
  close: 6,
  /** Like `entries`, but for entries with a `LogEntry.type`. */
  typedEntries: 7,
} as const;
export type RecordType = (typeof RecordType)[keyof typeof RecordType];

export const startPayloadBytes = 32;
export const hardStatePayloadBytes = 16;
export const resetPayloadBytes = 16;
/** Index (8), term (8), count (4), `Entry.type` or 0 (4). Each entry follows with its length (4) and command. */
export const entriesHeaderBytes = 24;
export const entryHeaderBytes = 4;

export function aligned(bytes: number): number {
  return (bytes + recordAlignment - 1) & -recordAlignment;
}

export function recordBytes(payloadBytes: number): number {
  return recordHeaderBytes + aligned(payloadBytes);
}

/** The index and term of the last entry or, if the log is empty, of the entry that precedes it. */
export interface LogEnd {
  readonly index: number;
  readonly term: number;
}

/** Hard state flag: the node is joining and may not vote yet. */
const joiningFlag = 1;

export function putHardState(bytes: Uint8Array, at: number, state: HardState): void {
  putU64(bytes, at, state.term);
  putU32(bytes, at + 8, state.votedFor);
  putU32(bytes, at + 12, state.joining === true ? joiningFlag : 0);
}

export function getHardState(bytes: Uint8Array, at: number): HardState {
  // votedFor is signed; -1 means no vote.
  const state = { term: getU64(bytes, at), votedFor: getU32(bytes, at + 8) | 0 };
  return (getU32(bytes, at + 12) & joiningFlag) === 0 ? state : { ...state, joining: true };
}

export function putLogEnd(bytes: Uint8Array, at: number, end: LogEnd): void {
  putU64(bytes, at, end.index);
  putU64(bytes, at + 8, end.term);
}

export function getLogEnd(bytes: Uint8Array, at: number): LogEnd {
  return { index: getU64(bytes, at), term: getU64(bytes, at + 8) };
}

/** The location of a record within the bytes that it was read from. */
export interface RecordView {
  readonly type: number;
  readonly offset: number;
  readonly batchStart: number;
  readonly payloadStart: number;
  readonly payloadEnd: number;
  /** Offset of the next record. */
  readonly end: number;
}

/**
 * Decodes the record at `offset`. Returns null if there is no valid record there.
 * @param base the offset of `segment` in its file, if it is only a part.
 */
export function readRecord(
  segment: Uint8Array,
  identity: SegmentIdentity,
  offset: number,
  maxRecordBytes: number,
  base = 0,
): RecordView | null {
  const payloadStart = offset + recordHeaderBytes;
  if (payloadStart > segment.length || getU32(segment, offset) !== identity.tag) return null;
  const length = getU32(segment, offset + 8);
  if (length > maxRecordBytes || getU32(segment, offset + 12) !== base + offset) return null;
  const end = payloadStart + aligned(length);
  if (end > segment.length) return null;
  const crc = crc32(segment, offset + 8, end, identity.seed);
  if (crc !== getU32(segment, offset + 4)) return null;
  return {
    type: segment[offset + 20]!,
    offset,
    batchStart: getU32(segment, offset + 16),
    payloadStart,
    payloadEnd: payloadStart + length,
    end,
  };
}

export function holdsEntries({ type }: RecordView): boolean {
  return type === RecordType.entries || type === RecordType.typedEntries;
}

/** Decodes the payload of an `entries` or `typedEntries` record. The commands are views of `payload`. */
export function decodeEntries(payload: Uint8Array): LogEntry[] {
  const first = getU64(payload, 0);
  const term = getU64(payload, 8);
  const end = first + getU32(payload, 16);
  const type = getU32(payload, 20);
  const { buffer, byteOffset } = payload;
  const entries: LogEntry[] = [];
  for (let index = first, at = entriesHeaderBytes; index < end; index++) {
    const length = getU32(payload, at);
    // The constructor is 20% faster than `subarray`, which speeds up restarts.
    const command = new Uint8Array(buffer, byteOffset + at + entryHeaderBytes, length);
    entries.push(type === 0 ? { index, term, command } : { index, term, command, type });
    at += entryHeaderBytes + length;
  }
  return entries;
}

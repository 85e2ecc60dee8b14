/** Rebuilds the log from WAL records, checking that each record is consistent with its predecessors. */
import type { LogEntry, HardState } from "../../core/types.js";
import { getU32, getU64, noBytes } from "../../../lib/bytes.js";
import {
  entriesHeaderBytes,
  entryHeaderBytes,
  getHardState,
  getLogEnd,
  hardStatePayloadBytes,
  type LogEnd,
  resetPayloadBytes,
  type RecordView,
  RecordType,
  startPayloadBytes,
} from "./record.js";
import { corruptionError, StorageError } from "../disk/storageError.js";

export class LogReplay {
  hardState: HardState = { term: 0, votedFor: -1 };
  last: LogEnd = { index: 0, term: 0 };
  readonly entries: LogEntry[] = [];
  /** Current segment state. See `SegmentReading`. */
  sealed = false;
  firstIndexOfSegment = 0;
  lastIndexOfSegment = 0;

  #file = "";
  #segment: Uint8Array = noBytes;
  #isFirstSegment = true;
  #isFirstRecord = true;

  /** The replayed entries are views of `segment` and keep it in memory. */
  beginSegment(segment: Uint8Array, file: string, isFirst: boolean): void {
    this.#segment = segment;
    this.#file = file;
    this.#isFirstSegment = isFirst;
    this.#isFirstRecord = true;
    this.sealed = false;
    this.firstIndexOfSegment = 0;
    this.lastIndexOfSegment = 0;
  }

  readonly visit = (record: RecordView): void => {
    const isStart = record.type === RecordType.start;
    if (isStart !== this.#isFirstRecord)
      this.#throwCorrupt("missing or misplaced start record", record);
    if (this.sealed) this.#throwCorrupt("unexpected record after the seal", record);
    this.#isFirstRecord = false;
    this.#apply(record);
  };

  #apply(record: RecordView): void {
    switch (record.type) {
      case RecordType.start:
        return this.#start(record);
      case RecordType.hardState:
        this.#checkLength(record, hardStatePayloadBytes);
        this.hardState = getHardState(this.#segment, record.payloadStart);
        return this.#checkHardState(record);
      case RecordType.entries:
      case RecordType.typedEntries:
        return this.#append(record);
      case RecordType.reset:
        return this.#reset(record);
      case RecordType.seal:
        this.sealed = true;
        return;
      case RecordType.close:
        return;
      default:
        throw new StorageError("UNSUPPORTED_FORMAT", `unknown record type ${record.type}`, {
          file: this.#file,
          offset: record.offset,
        });
    }
  }

  #start(record: RecordView): void {
    this.#checkLength(record, startPayloadBytes);
    const hardState = getHardState(this.#segment, record.payloadStart);
    const last = getLogEnd(this.#segment, record.payloadStart + hardStatePayloadBytes);
    if (this.#isFirstSegment) {
      this.hardState = hardState;
      this.last = last;
      this.#checkHardState(record);
      this.#checkEnd(record);
    } else if (
      hardState.term !== this.hardState.term ||
      hardState.votedFor !== this.hardState.votedFor ||
      hardState.joining !== this.hardState.joining ||
      last.index !== this.last.index ||
      last.term !== this.last.term
    ) {
      this.#throwCorrupt("segment is not contiguous with the previous segment", record);
    }
  }

  #append(record: RecordView): void {
    const bytes = this.#segment;
    const { payloadStart, payloadEnd } = record;
    if (payloadEnd - payloadStart < entriesHeaderBytes)
      this.#throwCorrupt("record too short", record);
    const first = getU64(bytes, payloadStart);
    const term = getU64(bytes, payloadStart + 8);
    const count = getU32(bytes, payloadStart + 16);
    const hasType = record.type === RecordType.typedEntries;
    const type = hasType ? { type: getU32(bytes, payloadStart + 20) } : null;
    const next = this.last.index + 1;
    if (count === 0 || first === 0 || first > next) {
      this.#throwCorrupt(`found entry ${first}, expected entry ${next}`, record);
    }
    this.#truncate(first);
    this.firstIndexOfSegment = Math.min(this.firstIndexOfSegment || first, first);
    const { buffer, byteOffset } = bytes;
    let at = payloadStart + entriesHeaderBytes;
    for (let i = 0; i < count; i++) {
      const commandAt = at + entryHeaderBytes;
      at = commandAt <= payloadEnd ? commandAt + getU32(bytes, commandAt - 4) : Infinity;
      if (at > payloadEnd) this.#throwCorrupt("entry extends past the end of its record", record);
      // The constructor is 20% faster than `subarray`, which speeds up restarts.
      const command = new Uint8Array(buffer, byteOffset + commandAt, at - commandAt);
      const entry = { index: first + i, term, command };
      this.entries.push(type === null ? entry : { ...entry, ...type });
    }
    this.last = { index: first + count - 1, term };
    this.lastIndexOfSegment = Math.max(this.lastIndexOfSegment, this.last.index);
    this.#checkEnd(record);
  }

  /** Raft §5.3: a conflicting entry removes the old one and all that follow it. */
  #truncate(index: number): void {
    const first = this.entries[0];
    if (first !== undefined)
      this.entries.length = Math.min(this.entries.length, Math.max(0, index - first.index));
  }

  #reset(record: RecordView): void {
    this.#checkLength(record, resetPayloadBytes);
    this.last = getLogEnd(this.#segment, record.payloadStart);
    this.entries.length = 0;
    this.#checkEnd(record);
  }

  #checkLength(record: RecordView, bytes: number): void {
    if (record.payloadEnd - record.payloadStart !== bytes) {
      this.#throwCorrupt("invalid record length", record);
    }
  }

  #checkHardState(record: RecordView): void {
    const { term, votedFor } = this.hardState;
    if (!Number.isSafeInteger(term) || votedFor < -1)
      this.#throwCorrupt("invalid hard state", record);
  }

  #checkEnd(record: RecordView): void {
    const { index, term } = this.last;
    if (!Number.isSafeInteger(index) || !Number.isSafeInteger(term)) {
      this.#throwCorrupt("index or term exceeds 2^53", record);
    }
  }

  /** Reports a malformed record. Its checksum is valid, so this indicates a bug in the writer. */
  #throwCorrupt(explanation: string, record: RecordView): never {
    throw corruptionError(explanation, this.#file, record.offset);
  }
}

/** Rebuilds the log from WAL records, checking that each record is consistent with its predecessors. */

import { pushAll } from "../../../lib/arrays.js";
import { getU32, getU64, noBytes } from "../../../lib/bytes.js";
import { Fifo } from "../../../lib/fifo.js";
import { corruptionError, StorageError } from "../../../lib/files/storageError.js";
import type { EvictedEntries, LogEntry, HardState } from "../../core/types.js";
import { LogIndex } from "./logIndex.js";
import {
  decodeEntries,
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

/** A contiguous log, of which only the newest entries may be in memory. */
export interface ReplayedLog {
  readonly hardState: HardState;
  readonly last: LogEnd;
  /** The first entry of each term. Empty if the log is empty. */
  readonly terms: readonly LogEnd[];
  /** The newest entries. */
  readonly entries: readonly LogEntry[];
  /** The entries before `entries`, if any. */
  readonly evicted?: EvictedEntries | undefined;
}

export class LogReplay {
  hardState: HardState = { term: 0, votedFor: -1 };
  last: LogEnd = { index: 0, term: 0 };
  readonly index = new LogIndex();
  /** Current segment state. See `SegmentReading`. */
  sealed = false;
  firstIndexOfSegment = 0;
  lastIndexOfSegment = 0;

  readonly #maxTailBytes: number;
  #terms: LogEnd[] = [];
  #typed: LogEntry[] = [];
  /** The payloads of the newest entries records. They are views, which keep their segments in memory. */
  #tail = new Fifo<Uint8Array>();
  #tailBytes = 0;
  #file = "";
  #sequence = 0;
  #segment: Uint8Array = noBytes;
  #isFirstSegment = true;
  #isFirstRecord = true;

  /** @param maxTailBytes the size of the newest entries to keep in memory. */
  constructor(maxTailBytes: number) {
    this.#maxTailBytes = maxTailBytes;
  }

  /** Returns the result. Call it once, after the last segment. */
  finish(): ReplayedLog {
    const entries: LogEntry[] = [];
    while (this.#tail.length > 0) {
      const added = decodeEntries(this.#tail.shift()!.slice());
      truncate(entries, added[0]!.index);
      for (const entry of added) entries.push(entry);
    }
    const lastIndex = this.last.index - entries.length;
    const isEvicted = ({ index }: LogEnd): boolean => index <= lastIndex;
    const terms = this.#terms.filter(isEvicted);
    const evicted = { terms, typed: this.#typed.filter(isEvicted), lastIndex };
    const log = { hardState: this.hardState, last: this.last, terms: this.#terms, entries };
    return terms.length === 0 ? log : { ...log, evicted };
  }

  beginSegment(segment: Uint8Array, sequence: number, file: string, isFirst: boolean): void {
    this.#segment = segment;
    this.#sequence = sequence;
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
    const next = this.last.index + 1;
    if (count === 0 || first === 0 || first > next) {
      this.#throwCorrupt(`found entry ${first}, expected entry ${next}`, record);
    }
    this.firstIndexOfSegment = Math.min(this.firstIndexOfSegment || first, first);
    let at = payloadStart + entriesHeaderBytes;
    for (let i = 0; i < count; i++) {
      const commandAt = at + entryHeaderBytes;
      at = commandAt <= payloadEnd ? commandAt + getU32(bytes, commandAt - 4) : Infinity;
      if (at > payloadEnd) this.#throwCorrupt("entry extends past the end of its record", record);
    }
    this.last = { index: first + count - 1, term };
    this.lastIndexOfSegment = Math.max(this.lastIndexOfSegment, this.last.index);
    this.#checkEnd(record);
    this.index.add(first, count, this.#sequence, record.offset, record.end);
    truncate(this.#terms, first);
    truncate(this.#typed, first);
    if (this.#terms.at(-1)?.term !== term) this.#terms.push({ index: first, term });
    const payload = bytes.subarray(payloadStart, payloadEnd);
    if (record.type === RecordType.typedEntries)
      pushAll(this.#typed, decodeEntries(payload.slice()));
    this.#tail.push(payload);
    this.#tailBytes += payload.length;
    while (this.#tailBytes > this.#maxTailBytes) this.#tailBytes -= this.#tail.shift()!.length;
  }

  #reset(record: RecordView): void {
    this.#checkLength(record, resetPayloadBytes);
    this.last = getLogEnd(this.#segment, record.payloadStart);
    this.index.clear();
    this.#terms = [];
    this.#typed = [];
    this.#tail = new Fifo();
    this.#tailBytes = 0;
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

/** Raft §5.3: a conflicting entry removes the old one and all that follow it. */
function truncate(items: LogEnd[], from: number): void {
  while (items.length > 0 && items.at(-1)!.index >= from) items.pop();
}

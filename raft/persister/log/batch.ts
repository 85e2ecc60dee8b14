/** Encodes the records of one write. A batch goes to a single segment and needs a single fsync. */

import { MiB, putU32, putU64 } from "../../../lib/bytes.js";
import { crc32 } from "../../../lib/crc32.js";
import type { LogEntry, HardState } from "../../core/types.js";
import {
  aligned,
  entriesHeaderBytes,
  entryHeaderBytes,
  hardStatePayloadBytes,
  type LogEnd,
  putHardState,
  putLogEnd,
  recordBytes,
  recordHeaderBytes,
  RecordType,
  resetPayloadBytes,
  startPayloadBytes,
} from "./record.js";
import type { SegmentIdentity } from "./segment.js";

/**
 * Maximum size of a multi-entry record. Larger records amortize the header and checksum, but lose more entries if they
 * are corrupted.
 */
const entriesRecordBytes = 1024 * 1024;

/** Value of `#openAt` when no record is open. */
const NONE = -1;

const buffersKept = 2;
const minBufferBytes = 64 * 1024;
/** Maximum size of a pooled write buffer. Fits a full batch with a large final entry. */
const bufferBytesKept = 2.5 * MiB;

/** Double buffering: one buffer accumulates records while the other is being written. */
export class BufferPool {
  readonly #free: Uint8Array[] = [];
  #borrowed = 0;

  /** Returns an uninitialized buffer of unspecified size. */
  take(): Uint8Array {
    // If both buffers are in use, the disk is slow and the batch will be large, so allocate a large buffer.
    const bytes = this.#borrowed++ < buffersKept ? minBufferBytes : bufferBytesKept;
    return this.#free.pop() ?? Buffer.allocUnsafeSlow(bytes);
  }

  /** Returns a buffer of at least `needed` bytes, containing the first `used` bytes of `buffer`. */
  grow(buffer: Uint8Array, used: number, needed: number): Uint8Array {
    const doubled = buffer.length * 2;
    // Cap the growth at `bufferBytesKept` if possible, because larger buffers are not pooled.
    const grownBytes =
      buffer.length < bufferBytesKept ? Math.min(doubled, bufferBytesKept) : doubled;
    const larger = Buffer.allocUnsafeSlow(Math.max(needed, grownBytes));
    larger.set(buffer.subarray(0, used));
    return larger;
  }

  release(buffer: Uint8Array): void {
    this.#borrowed--;
    if (this.#free.length < buffersKept && buffer.length <= bufferBytesKept)
      this.#free.push(buffer);
  }
}

export class Batch {
  readonly segment: SegmentIdentity;
  /** The batch's start offset in the segment. */
  readonly start: number;
  /** Called in order when the batch is durable. */
  readonly callbacks: (() => void)[] = [];
  /** Number of entries, used by the sync policy. */
  entryCount = 0;
  /** True if the batch ends with the segment's seal record. */
  seals = false;

  readonly #pool: BufferPool;
  #buffer: Uint8Array;
  #used = 0;
  /** Payload offset of the open entries record, to which more entries can be appended. */
  #openAt = NONE;
  #openCount = 0;
  #openTerm = 0;
  #openType: number | undefined;
  #openNext = 0;

  constructor(segment: SegmentIdentity, start: number, pool: BufferPool) {
    this.segment = segment;
    this.start = start;
    this.#pool = pool;
    this.#buffer = pool.take();
  }

  /** The segment offset of the next record. */
  get end(): number {
    return this.start + aligned(this.#used);
  }

  /** The segment offset of the record that holds the entry just added. */
  get recordStart(): number {
    return this.start + this.#openAt - recordHeaderBytes;
  }

  /** Returns the number of bytes that `entry` would add to the batch. */
  cost(entry: LogEntry): number {
    const bytes = entryHeaderBytes + entry.command.length;
    return this.#joins(entry)
      ? aligned(this.#used + bytes) - aligned(this.#used)
      : recordBytes(entriesHeaderBytes + bytes);
  }

  addStart(state: HardState, last: LogEnd): void {
    const at = this.#begin(startPayloadBytes);
    putHardState(this.#buffer, at, state);
    putLogEnd(this.#buffer, at + hardStatePayloadBytes, last);
    this.#finish(RecordType.start, at);
  }

  addHardState(state: HardState): void {
    const at = this.#begin(hardStatePayloadBytes);
    putHardState(this.#buffer, at, state);
    this.#finish(RecordType.hardState, at);
  }

  addReset(base: LogEnd): void {
    const at = this.#begin(resetPayloadBytes);
    putLogEnd(this.#buffer, at, base);
    this.#finish(RecordType.reset, at);
  }

  addMark(type: typeof RecordType.seal | typeof RecordType.close): void {
    this.#finish(type, this.#begin(0));
    if (type === RecordType.seal) this.seals = true;
  }

  addEntry(entry: LogEntry): void {
    const { index, term, command, type } = entry;
    if (!this.#joins(entry)) {
      const at = this.#begin(entriesHeaderBytes + entryHeaderBytes + command.length);
      putU64(this.#buffer, at, index);
      putU64(this.#buffer, at + 8, term);
      this.#used = at + entriesHeaderBytes;
      this.#openAt = at;
      this.#openCount = 0;
      this.#openTerm = term;
      this.#openType = type;
    }
    this.#reserve(entryHeaderBytes + command.length + recordHeaderBytes);
    putU32(this.#buffer, this.#used, command.length);
    this.#buffer.set(command, this.#used + entryHeaderBytes);
    this.#used += entryHeaderBytes + command.length;
    this.#openCount++;
    this.#openNext = index + 1;
    this.entryCount++;
  }

  /** Finalizes the batch and returns the bytes to write at `start`. Nothing may be added afterwards. */
  bytes(): Uint8Array {
    this.#finishEntries();
    return this.#buffer.subarray(0, this.#used);
  }

  /** Returns the buffer to the pool. */
  release(): void {
    this.#pool.release(this.#buffer);
  }

  #joins(entry: LogEntry): boolean {
    return (
      this.#openAt !== NONE &&
      entry.index === this.#openNext &&
      entry.term === this.#openTerm &&
      entry.type === this.#openType &&
      this.#used - this.#openAt + entry.command.length <= entriesRecordBytes
    );
  }

  /** Reserves space for a record and returns the buffer offset of its payload. */
  #begin(payloadBytes: number): number {
    this.#finishEntries();
    this.#reserve(recordBytes(payloadBytes));
    const at = this.#used + recordHeaderBytes;
    this.#used = at + payloadBytes;
    return at;
  }

  #finishEntries(): void {
    if (this.#openAt === NONE) return;
    putU32(this.#buffer, this.#openAt + 16, this.#openCount);
    putU32(this.#buffer, this.#openAt + 20, this.#openType ?? 0);
    const { entries, typedEntries } = RecordType;
    this.#finish(this.#openType === undefined ? entries : typedEntries, this.#openAt);
    this.#openAt = NONE;
  }

  /** Writes the header of the record whose payload spans from `payload` to `#used`. */
  #finish(type: RecordType, payload: number): void {
    const at = payload - recordHeaderBytes;
    const length = this.#used - payload;
    const end = aligned(this.#used);
    this.#buffer.fill(0, this.#used, end);
    putU32(this.#buffer, at, this.segment.tag);
    putU32(this.#buffer, at + 8, length);
    putU32(this.#buffer, at + 12, this.start + at);
    putU32(this.#buffer, at + 16, this.start);
    putU32(this.#buffer, at + 20, type);
    putU32(this.#buffer, at + 4, crc32(this.#buffer, at + 8, end, this.segment.seed));
    this.#used = end;
  }

  #reserve(bytes: number): void {
    const needed = aligned(this.#used) + bytes;
    if (needed > this.#buffer.length)
      this.#buffer = this.#pool.grow(this.#buffer, this.#used, needed);
  }
}

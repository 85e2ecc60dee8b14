/**
 * Distributes what is saved over batches and segments. `Batch` encodes it, and `GroupCommit` takes the
 * batches and writes them.
 */
import type { LogEntry, HardState } from "../../core/types.js";
import { Batch, BufferPool } from "./batch.js";
import {
  hardStatePayloadBytes,
  type LogEnd,
  recordBytes,
  RecordType,
  resetPayloadBytes,
  startPayloadBytes,
} from "./record.js";
import { type SegmentIdentity, segmentHeaderBytes, segmentIdentity } from "./segment.js";

/** Every segment keeps room for its seal. */
const sealBytes = recordBytes(0);

/** Where the log continues after recovery. */
export interface LogPosition {
  readonly sequence: number;
  readonly offset: number;
  readonly hardState: HardState;
  readonly last: LogEnd;
}

export interface BatchQueueOptions {
  readonly segmentBytes: number;
  readonly maxBatchBytes: number;
  readonly bufferBytesKept: number;
}

export class BatchQueue {
  hardState: HardState;
  last: LogEnd;

  readonly #storageId: Uint8Array;
  readonly #segmentBytes: number;
  readonly #maxBatchBytes: number;
  readonly #pool: BufferPool;
  #segment: SegmentIdentity;
  /** Where the next batch begins; out of date while `#gathering` is not null. */
  #offset: number;
  /** Batches that take no more records: large enough, or the last of their segment. */
  readonly #full: Batch[] = [];
  #gathering: Batch | null = null;

  constructor(storageId: Uint8Array, position: LogPosition, options: BatchQueueOptions) {
    this.#storageId = storageId;
    this.#segmentBytes = options.segmentBytes;
    this.#maxBatchBytes = options.maxBatchBytes;
    this.#pool = new BufferPool(options.bufferBytesKept);
    this.#segment = segmentIdentity(storageId, position.sequence);
    this.#offset = position.offset;
    this.hardState = position.hardState;
    this.last = position.last;
  }

  /** The segment that the next record goes to, unless it is full. */
  get sequence(): number {
    return this.#segment.sequence;
  }

  /** Offset in that segment of the next record. */
  get end(): number {
    return this.#gathering?.end ?? this.#offset;
  }

  get hasPending(): boolean {
    return this.#full.length > 0 || this.#gathering !== null;
  }

  addHardState(state: HardState): void {
    const batch = this.#batchWithRoom(recordBytes(hardStatePayloadBytes));
    this.hardState = state;
    batch.addHardState(state);
  }

  /** Returns the bytes that the entry takes in the log. */
  addEntry(entry: LogEntry): number {
    this.#closeIfLarge();
    // In a new segment the entry may cost more, because it can't join a record there.
    const batch = this.#batchWithRoom(this.#batch().cost(entry));
    const bytes = batch.cost(entry);
    batch.addEntry(entry);
    this.last = { index: entry.index, term: entry.term };
    return bytes;
  }

  addReset(base: LogEnd): void {
    const batch = this.#batchWithRoom(recordBytes(resetPayloadBytes));
    this.last = base;
    batch.addReset(base);
  }

  /** Does nothing when the segment is full: a missing close record does no harm. */
  addClose(): void {
    if (this.#hasCapacity(sealBytes)) this.#batch().addMark(RecordType.close);
  }

  /** Calls `callback` when everything that was added so far is durable. */
  addCallback(callback: () => void): void {
    this.#batch().callbacks.push(callback);
  }

  /** The next batch to write, or null. It takes no more records. */
  take(): Batch | null {
    const next = this.#full.shift();
    if (next !== undefined) return next;
    const batch = this.#gathering;
    if (batch === null) return null;
    this.#detach(batch);
    return batch;
  }

  #batchWithRoom(bytes: number): Batch {
    // A record that is too large for any segment gets a new one, which grows for it.
    if (!this.#hasCapacity(bytes) && !this.#isFresh()) this.#rotate();
    return this.#batch();
  }

  #hasCapacity(bytes: number): boolean {
    return this.#batch().end + bytes + sealBytes <= this.#segmentBytes;
  }

  #isFresh(): boolean {
    return this.#batch().end <= segmentHeaderBytes + recordBytes(startPayloadBytes);
  }

  #closeIfLarge(): void {
    const gathering = this.#gathering;
    if (gathering === null || gathering.end - gathering.start < this.#maxBatchBytes) return;
    this.#detach(gathering);
    this.#full.push(gathering);
  }

  #rotate(): void {
    const batch = this.#batch();
    batch.addMark(RecordType.seal);
    this.#detach(batch);
    this.#full.push(batch);
    this.#segment = segmentIdentity(this.#storageId, this.#segment.sequence + 1);
    this.#offset = segmentHeaderBytes;
  }

  #detach(batch: Batch): void {
    batch.bytes();
    this.#offset = batch.end;
    this.#gathering = null;
  }

  #batch(): Batch {
    if (this.#gathering === null) {
      this.#gathering = new Batch(this.#segment, this.#offset, this.#pool);
      if (this.#offset === segmentHeaderBytes) this.#gathering.addStart(this.hardState, this.last);
    }
    return this.#gathering;
  }
}

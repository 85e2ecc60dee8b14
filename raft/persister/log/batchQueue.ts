/**
 * Splits saved records into batches and assigns them to segments. `Batch` encodes the records, and `GroupCommit`
 * dequeues and writes the batches.
 */

import type { CommitHint, LogEntry, HardState } from "../../core/types.js";
import { Batch, BufferPool } from "./batch.js";
import {
  hardStatePayloadBytes,
  type LogEnd,
  recordBytes,
  RecordType,
  resetPayloadBytes,
  startPayloadBytes,
} from "./record.js";
import {
  getSegmentBytes,
  type SegmentIdentity,
  segmentHeaderBytes,
  segmentIdentity,
} from "./segment.js";

/** Every segment reserves space for its seal record. */
const sealBytes = recordBytes(0);

/** The position at which writing resumes after recovery. */
export interface LogPosition {
  readonly sequence: number;
  readonly offset: number;
  readonly hardState: HardState;
  readonly last: LogEnd;
  readonly commitHint?: CommitHint | undefined;
}

export interface BatchQueueOptions {
  readonly segmentBytes: number;
  readonly maxBatchBytes: number;
}

export class BatchQueue {
  hardState: HardState;
  last: LogEnd;
  /** The size of the current segment. */
  capacityBytes: number;

  readonly #storageId: Uint8Array;
  readonly #segmentBytes: number;
  readonly #maxBatchBytes: number;
  readonly #pool = new BufferPool();
  #segment: SegmentIdentity;
  /** Start offset of the next batch. Stale while `#gathering` is non-null. */
  #offset: number;
  /** Closed batches: those that reached the size limit or that end their segment. */
  readonly #full: Batch[] = [];
  #gathering: Batch | null = null;

  constructor(storageId: Uint8Array, position: LogPosition, options: BatchQueueOptions) {
    this.#storageId = storageId;
    this.#segmentBytes = options.segmentBytes;
    this.#maxBatchBytes = options.maxBatchBytes;
    this.#segment = segmentIdentity(storageId, position.sequence);
    this.capacityBytes = getSegmentBytes(this.sequence, this.#segmentBytes);
    this.#offset = position.offset;
    this.hardState = position.hardState;
    this.last = position.last;
  }

  /** The sequence number of the current segment. */
  get sequence(): number {
    return this.#segment.sequence;
  }

  /** The offset of the next record in the current segment. */
  get end(): number {
    return this.#gathering?.end ?? this.#offset;
  }

  get hasPending(): boolean {
    return this.#full.length > 0 || this.#gathering !== null;
  }

  addHardState(state: HardState): void {
    const batch = this.#batchWithCapacity(recordBytes(hardStatePayloadBytes));
    this.hardState = state;
    batch.addHardState(state);
  }

  /** Returns the offset of the entry's record in the current segment. */
  addEntry(entry: LogEntry): number {
    this.#closeIfLarge();
    const batch = this.#batchWithCapacity(this.#batch().cost(entry));
    batch.addEntry(entry);
    this.last = { index: entry.index, term: entry.term };
    return batch.recordStart;
  }

  addReset(base: LogEnd): void {
    const batch = this.#batchWithCapacity(recordBytes(resetPayloadBytes));
    this.last = base;
    batch.addReset(base);
  }

  /** Skipped if the segment is full, because the close record is optional. */
  addClose(): void {
    if (this.#hasCapacity(sealBytes)) this.#batch().addMark(RecordType.close);
  }

  /** Calls `callback` once everything added so far is durable. */
  addCallback(callback: () => void): void {
    this.#batch().callbacks.push(callback);
  }

  /** Closes and dequeues the next batch to write, or returns null. */
  take(): Batch | null {
    const next = this.#full.shift();
    if (next !== undefined) return next;
    const batch = this.#gathering;
    if (batch === null) return null;
    this.#detach(batch);
    return batch;
  }

  #batchWithCapacity(bytes: number): Batch {
    // An oversized record goes into a new segment, which grows beyond the usual size.
    if (!this.#hasCapacity(bytes) && !this.#isFresh()) this.#rotate();
    return this.#batch();
  }

  #hasCapacity(bytes: number): boolean {
    return this.#batch().end + bytes + sealBytes <= this.capacityBytes;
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
    this.capacityBytes = getSegmentBytes(this.sequence, this.#segmentBytes);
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

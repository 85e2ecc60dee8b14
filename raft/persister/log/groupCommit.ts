/**
 * Writes and syncs one batch after the other. The next batch gathers meanwhile, so the number of
 * syncs depends on the speed of the disk, not on the number of `save` calls.
 *
 *     add -> request -> (end of turn) -> write -> sync -> callbacks -> next
 */
import { Histogram } from "../../../lib/measure.js";
import type { Batch } from "./batch.js";
import type { FailureLatch } from "../disk/failureLatch.js";
import type { BatchQueue } from "./batchQueue.js";
import type { SegmentFiles } from "./segmentFiles.js";
import { StorageError } from "../disk/storageError.js";
import { dataSync, type StorageFile } from "../disk/storageFs.js";
import type { SyncPolicy } from "./syncPolicy.js";

export interface GroupCommitEnvironment {
  /** Calls `task` once, later in this turn of the event loop or in the next. */
  readonly schedule: (task: () => void) => void;
  /** Milliseconds of a clock that never goes back. */
  readonly now: () => number;
  /** Larger batches are written in the thread pool, smaller ones while the event loop waits. */
  readonly maxWriteInlineBytes: number;
  /** Least time between two marks of how far a segment is synced. */
  readonly syncMarkMs: number;
  /** Whether other large writes are under way, which a sync may have to wait for. */
  readonly diskIsBusy: () => boolean;
}

/** Weight of the newest batch in `batchBytes`. */
const NEWEST = 1 / 8;

export class GroupCommit {
  /** The segment of the last durable batch. */
  durableSequence = 0;
  /** Syncs since the start. */
  syncs = 0;
  readonly syncTimes = new Histogram();
  /** When the write began that is in progress. */
  #startedAt = 0;
  /** Moving average of a batch's size. */
  batchBytes = 0;

  readonly #queue: BatchQueue;
  readonly #files: SegmentFiles;
  readonly #policy: SyncPolicy;
  readonly #latch: FailureLatch;
  readonly #environment: GroupCommitEnvironment;
  #markedAt: number;
  #running = false;
  #scheduled = false;
  /** The part of `files.steps` that happened while a batch waited for its file. */
  #stepsAwaited = 0;
  /** `files.steps` when the current batch began to wait for its file; -1: no batch waits. */
  #awaitsSince = -1;

  constructor(
    queue: BatchQueue,
    files: SegmentFiles,
    policy: SyncPolicy,
    latch: FailureLatch,
    environment: GroupCommitEnvironment,
  ) {
    this.#queue = queue;
    this.#files = files;
    this.#policy = policy;
    this.#latch = latch;
    this.#environment = environment;
    this.#markedAt = environment.now();
  }

  /**
   * Grows with what the disk does for the log. Making a file counts only while a batch waits for it;
   * otherwise it would hide a sync that hangs.
   */
  get diskSteps(): number {
    const awaitedNow = this.#awaitsSince < 0 ? 0 : this.#files.steps - this.#awaitsSince;
    return this.syncs + this.#stepsAwaited + awaitedNow;
  }

  /** For how long the disk has been busy with the write in progress; 0 without one. */
  get syncingMs(): number {
    return this.#running ? this.#environment.now() - this.#startedAt : 0;
  }

  /** Has the next batch written at the end of the turn. */
  request(): void {
    if (this.#scheduled || this.#running) return;
    this.#scheduled = true;
    this.#environment.schedule(this.#onTurnEnd);
  }

  readonly #onTurnEnd = (): void => {
    this.#scheduled = false;
    this.#next();
  };

  #next(): void {
    if (this.#running || this.#latch.failed) return;
    const batch = this.#queue.take();
    if (batch === null) return;
    this.#running = true;
    const file = this.#fileFor(batch);
    if (file === null) {
      this.#whenPrepared(batch).catch((error: unknown) => this.#fail(error, batch));
    } else {
      this.#write(batch, file);
    }
  }

  /** The file to write the batch to; null while it, or the next one, is still being made. */
  #fileFor(batch: Batch): StorageFile | null {
    const { sequence } = batch.segment;
    // A seal says that the next segment exists, so that file must be durable first.
    if (batch.seals && this.#files.ready(sequence + 1) === null) return null;
    return this.#files.ready(sequence);
  }

  async #whenPrepared(batch: Batch): Promise<void> {
    const { sequence } = batch.segment;
    this.#awaitsSince = this.#files.steps;
    await this.#files.prepare(batch.seals ? sequence + 1 : sequence);
    this.#stepsAwaited += this.#files.steps - this.#awaitsSince;
    this.#awaitsSince = -1;
    const file = this.#files.ready(sequence);
    if (file === null) throw new StorageError("MISUSE", `segment ${sequence} was closed too early`);
    this.#write(batch, file);
  }

  #write(batch: Batch, file: StorageFile): void {
    const startedAt = this.#environment.now();
    this.#startedAt = startedAt;
    const bytes = batch.bytes();
    this.batchBytes += (bytes.length - this.batchBytes) * NEWEST;
    if (bytes.length === 0) {
      this.#finish(batch);
      if (this.#queue.hasPending) this.request();
    } else if (this.#policy.waits(batch.entryCount, bytes.length, this.#environment.diskIsBusy())) {
      this.#writeAndWait(batch, file, bytes, startedAt);
    } else {
      void this.#writeInPool(batch, file, bytes, startedAt);
    }
  }

  #writeAndWait(batch: Batch, file: StorageFile, bytes: Uint8Array, startedAt: number): void {
    try {
      file.writeSync(bytes, batch.start);
      file.dataSyncSync();
    } catch (error) {
      this.#fail(error, batch);
      return;
    }
    this.#synced(batch, startedAt);
    // At the end of the turn, so that what the callbacks save shares the next sync.
    if (this.#queue.hasPending) this.request();
  }

  async #writeInPool(
    batch: Batch,
    file: StorageFile,
    bytes: Uint8Array,
    startedAt: number,
  ): Promise<void> {
    try {
      // Copying a small batch into the page cache costs less than a trip through the thread pool.
      if (bytes.length <= this.#environment.maxWriteInlineBytes) file.writeSync(bytes, batch.start);
      else await file.write(bytes, batch.start);
      await dataSync(file);
    } catch (error) {
      this.#fail(error, batch);
      return;
    }
    this.#synced(batch, startedAt);
    // Not at the end of the turn: the next batch has waited for this sync already.
    this.#next();
  }

  #synced(batch: Batch, startedAt: number): void {
    const now = this.#environment.now();
    this.syncTimes.observe(now - startedAt);
    this.#policy.observe(batch.entryCount, now - startedAt);
    this.durableSequence = batch.segment.sequence;
    this.syncs++;
    if (now - this.#markedAt >= this.#environment.syncMarkMs && !this.#mark(batch, now)) return;
    if (batch.seals) {
      const { sequence } = batch.segment;
      this.#files.finish(sequence).catch((error: unknown) => this.#fail(error, batch));
    }
    this.#finish(batch);
  }

  #mark(batch: Batch, now: number): boolean {
    this.#markedAt = now;
    // Another operation may have failed during the sync; then nothing more may be written.
    if (this.#latch.failed) return true;
    try {
      this.#files.mark(batch.segment.sequence, batch.end);
      return true;
    } catch (error) {
      this.#fail(error, batch);
      return false;
    }
  }

  #finish(batch: Batch): void {
    this.#running = false;
    const { callbacks } = batch;
    batch.release();
    try {
      for (const callback of callbacks) {
        // An earlier callback may have caused a failure; nothing is acknowledged after one.
        if (this.#latch.failed) return;
        callback();
      }
    } catch (cause) {
      this.#fail(new StorageError("MISUSE", "a callback of save threw", { cause }), batch);
    }
  }

  #fail(error: unknown, batch: Batch): void {
    this.#latch.fail(error, this.#files.path(batch.segment.sequence));
  }
}

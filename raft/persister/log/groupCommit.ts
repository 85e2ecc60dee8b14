/**
 * Group commit: writes and syncs one batch at a time while the next one accumulates, so the fsync rate depends on disk
 * speed rather than on the number of `save` calls.
 *
 *     add -> request -> (end of tick) -> write -> sync -> check the directory -> callbacks -> next
 */

import { MiB } from "../../../lib/bytes.js";
import type { DirectoryGuard } from "../../../lib/files/directoryGuard.js";
import { StorageError } from "../../../lib/files/storageError.js";
import { dataSync, type StorageFile } from "../../../lib/files/storageFs.js";
import { Histogram } from "../../../lib/histogram.js";
import type { CommitHint } from "../../core/types.js";
import type { FailureLatch } from "../failureLatch.js";
import type { Batch } from "./batch.js";
import type { BatchQueue } from "./batchQueue.js";
import type { SegmentFiles } from "./segmentFiles.js";
import type { SyncPolicy } from "./syncPolicy.js";

export interface GroupCommitEnvironment {
  /** Calls `task` once, later in this event-loop iteration or in the next. */
  readonly schedule: (task: () => void) => void;
  /** A monotonic clock, in milliseconds. */
  readonly now: () => number;
  /** Returns true if other large writes are in progress that could delay an fsync. */
  readonly diskIsBusy: () => boolean;
  readonly guard: DirectoryGuard;
}

/** Larger batches are written on another thread instead of the event loop. */
const maxWriteInlineBytes = 1 * MiB;
/** Minimum interval between sync marks. Corruption after the last mark is indistinguishable from a torn write. */
export const syncMarkMs = 100;
/** Weight of the latest batch in the moving average `batchBytes`. */
const NEWEST = 1 / 8;

export class GroupCommit {
  /** The segment of the last durable batch. */
  durableSequence = 0;
  /** Number of fsyncs since startup. */
  syncs = 0;
  readonly syncTimes = new Histogram();
  /** Start time of the write in progress. */
  #startedAt = 0;
  /** Moving average of the batch size. */
  batchBytes = 0;
  /** Written with every sync mark. */
  commitHint: CommitHint | undefined;

  readonly #queue: BatchQueue;
  readonly #files: SegmentFiles;
  readonly #policy: SyncPolicy;
  readonly #latch: FailureLatch;
  readonly #environment: GroupCommitEnvironment;
  #markedAt: number;
  /** False if `commitHint` has changed since the last sync mark. */
  #isHintMarked = true;
  #running = false;
  #scheduled = false;
  /** Number of preallocation writes that completed while a batch was waiting for its segment file. */
  #stepsAwaited = 0;
  /** `files.steps` when the current batch started waiting for its file, or -1 if it is not waiting. */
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
   * A disk progress counter. Segment preallocation counts only while a batch is waiting for it; otherwise it would mask
   * a hung fsync.
   */
  get diskSteps(): number {
    const awaitedNow = this.#awaitsSince < 0 ? 0 : this.#files.steps - this.#awaitsSince;
    return this.syncs + this.#stepsAwaited + awaitedNow;
  }

  /** Elapsed time of the write in progress, or 0 if idle. */
  get syncingMs(): number {
    return this.#running ? this.#environment.now() - this.#startedAt : 0;
  }

  /** Schedules the next batch to be written at the end of the tick. */
  request(): void {
    if (this.#scheduled || this.#running) return;
    this.#scheduled = true;
    this.#environment.schedule(this.#onTickEnd);
  }

  /**
   * Stores the hint for the next sync mark. Under load, that mark is written after an fsync. An idle log is already
   * fully synced, so its mark needs no fsync first.
   */
  saveCommitHint(hint: CommitHint): void {
    if (hint.index !== this.commitHint?.index) this.#isHintMarked = false;
    this.commitHint = hint;
    if (this.#isHintMarked || this.#running || this.#queue.hasPending) return;
    this.#markIfDue(this.#queue.sequence, this.#queue.end, this.#environment.now());
  }

  readonly #onTickEnd = (): void => {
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

  /** Returns the batch's segment file, or null while a file that it needs is still being created. */
  #fileFor(batch: Batch): StorageFile | null {
    const { sequence } = batch.segment;
    // A seal record implies that the next segment exists, so that file must be durable first.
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
    } else if (
      this.#policy.shouldSyncInline(batch.entryCount, bytes.length, this.#environment.diskIsBusy())
    ) {
      this.#writeInline(batch, file, bytes, startedAt);
    } else {
      void this.#writeInBackground(batch, file, bytes, startedAt);
    }
  }

  #writeInline(batch: Batch, file: StorageFile, bytes: Uint8Array, startedAt: number): void {
    try {
      file.writeSync(bytes, batch.start);
      file.dataSyncSync();
    } catch (error) {
      this.#fail(error, batch);
      return;
    }
    this.#synced(batch, startedAt);
    // Defer to the end of the tick, so that saves issued by the callbacks share the next fsync.
    if (this.#queue.hasPending) this.request();
  }

  async #writeInBackground(
    batch: Batch,
    file: StorageFile,
    bytes: Uint8Array,
    startedAt: number,
  ): Promise<void> {
    try {
      // Copying a small batch into the page cache is cheaper than a round trip to another thread.
      if (bytes.length <= maxWriteInlineBytes) file.writeSync(bytes, batch.start);
      else await file.write(bytes, batch.start);
      await dataSync(file);
    } catch (error) {
      this.#fail(error, batch);
      return;
    }
    this.#synced(batch, startedAt);
    // Start immediately: the next batch has been accumulating during this fsync.
    this.#next();
  }

  #synced(batch: Batch, startedAt: number): void {
    const now = this.#environment.now();
    this.syncTimes.observe(now - startedAt);
    this.#policy.observe(batch.entryCount, now - startedAt);
    this.durableSequence = batch.segment.sequence;
    this.syncs++;
    if (!this.#markIfDue(batch.segment.sequence, batch.end, now)) return;
    if (batch.seals) {
      const { sequence } = batch.segment;
      this.#files.finish(sequence).catch((error: unknown) => this.#fail(error, batch));
    }
    this.#finish(batch);
  }

  /** Returns false if the write fails. */
  #markIfDue(sequence: number, end: number, now: number): boolean {
    if (now - this.#markedAt < syncMarkMs) return true;
    this.#markedAt = now;
    this.#isHintMarked = true;
    // Another operation may have failed during the fsync, in which case no further writes are allowed.
    if (this.#latch.failed) return true;
    try {
      this.#files.mark(sequence, { marked: end, commitHint: this.commitHint });
      return true;
    } catch (error) {
      this.#latch.fail(error, this.#files.path(sequence));
      return false;
    }
  }

  /** Acknowledges a synced batch only if its file is still in place, because a restart would not find it otherwise. */
  #finish(batch: Batch): void {
    const { guard } = this.#environment;
    if (guard.isIntact(this.#files.path(batch.segment.sequence))) return this.#acknowledge(batch);
    guard.checkAll().then(
      () => {
        this.#acknowledge(batch);
        this.request();
      },
      (error: unknown) => this.#fail(error, batch),
    );
  }

  #acknowledge(batch: Batch): void {
    this.#running = false;
    const { callbacks } = batch;
    batch.release();
    try {
      for (const callback of callbacks) {
        // An earlier callback may have triggered a failure, after which nothing may be acknowledged.
        if (this.#latch.failed) return;
        callback();
      }
    } catch (cause) {
      this.#fail(new StorageError("MISUSE", "save callback threw an exception", { cause }), batch);
    }
  }

  #fail(error: unknown, batch: Batch): void {
    this.#latch.fail(error, this.#files.path(batch.segment.sequence));
  }
}

/**
 * Decides whether the event loop waits for a batch's sync, or the sync runs in the thread pool.
 *
 * Waiting saves two passes through the thread pool. That gives 1.4 times the throughput with one
 * client, but only 0.87 times with hundreds, because the event loop could have worked meanwhile. On
 * a slow disk, or while a snapshot is written, waiting would also delay heartbeats.
 */
export interface SyncPolicy {
  /** Whether the event loop waits for the sync of this batch. */
  waits(entries: number, bytes: number, diskIsBusy: boolean): boolean;
  /** A batch was written and synced in `ms`. */
  observe(entries: number, ms: number): void;
}

export interface SyncPolicyOptions {
  /** If batches have more entries than this on average, the event loop does not wait for the disk. */
  readonly maxSyncInlineEntries: number;
  /** If a write and its sync take longer than this on average, the event loop does not wait for the disk. */
  readonly maxSyncInlineMs: number;
  /** The event loop does not wait for the disk for a batch with more bytes than this. */
  readonly maxSyncInlineBytes: number;
  /** After waiting for the disk took too long, this many batches pass before the event loop tries waiting again. */
  readonly syncRetryBatches: number;
}

/** Weight of the newest batch in the averages. */
const NEWEST = 1 / 8;
/** A single stall counts as this many times the limit at most, so that it takes several to switch. */
const MAX_STALL = 4;
/** A sync that takes this long on the event loop can cause an election, so a single one is enough to switch. */
const SLOW_SYNC_MS = 250;

export class AdaptiveSync implements SyncPolicy {
  readonly #options: SyncPolicyOptions;
  #entries = 0;
  /** Average of the batches that the event loop waited for; a sync in the pool takes longer. */
  #ms = 0;
  #waiting = false;
  /** Batches until the event loop tries to wait again. */
  #pause = 0;

  constructor(options: SyncPolicyOptions) {
    this.#options = options;
  }

  waits(entries: number, bytes: number, diskIsBusy: boolean): boolean {
    const { maxSyncInlineEntries, maxSyncInlineBytes } = this.#options;
    if (this.#pause > 0) this.#pause--;
    this.#waiting =
      !diskIsBusy &&
      this.#pause === 0 &&
      this.#entries <= maxSyncInlineEntries &&
      entries <= 2 * maxSyncInlineEntries &&
      bytes <= maxSyncInlineBytes;
    return this.#waiting;
  }

  observe(entries: number, ms: number): void {
    this.#entries += (entries - this.#entries) * NEWEST;
    // This includes syncs in the pool, so that the event loop does not try again while the disk is slow.
    if (ms >= SLOW_SYNC_MS) this.#pause = this.#options.syncRetryBatches;
    if (!this.#waiting) return;
    const { maxSyncInlineMs } = this.#options;
    this.#ms += (Math.min(ms, MAX_STALL * maxSyncInlineMs) - this.#ms) * NEWEST;
    if (this.#ms <= maxSyncInlineMs) return;
    this.#ms = 0;
    this.#pause = this.#options.syncRetryBatches;
  }
}

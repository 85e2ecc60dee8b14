import { KiB } from "../../../lib/bytes.js";

/**
 * Decides whether a batch is synced inline, blocking the event loop, or on another thread.
 *
 * An inline fsync saves two round trips to that thread. This increases throughput by 40% with one client, but reduces it
 * by 13% with hundreds, because the event loop is blocked. On a slow disk, or while a snapshot is being written, it
 * would also delay heartbeats.
 */
export interface SyncPolicy {
  /** Returns true if this batch should be synced inline. */
  shouldSyncInline(entries: number, bytes: number, diskIsBusy: boolean): boolean;
  /** Records that a batch took `ms` to write and sync. */
  observe(entries: number, ms: number): void;
}

/** Syncs run on the event loop only while the average batch has at most this many entries. */
const maxSyncInlineEntries = 8;
/** Larger batches are never synced on the event loop. */
const maxSyncInlineBytes = 64 * KiB;
/** Syncs move to another thread once their average latency, including the write, exceeds this. */
const maxSyncInlineMs = 2;
/** Batches synced on another thread before an inline sync is tried again. */
export const syncRetryBatches = 500;

/** Weight of the latest batch in the moving averages. */
const NEWEST = 1 / 8;
/** Latency samples are capped at this multiple of the limit, so that one outlier does not suspend inline fsync. */
const MAX_STALL = 4;
/** A single fsync this slow suspends inline fsync, because blocking that long can trigger an election. */
const SLOW_SYNC_MS = 250;

export class AdaptiveSync implements SyncPolicy {
  #entries = 0;
  /** Average latency of inline fsyncs only, because those on another thread take longer. */
  #ms = 0;
  #isInline = false;
  /** Number of batches until inline fsync is tried again. */
  #pause = 0;

  shouldSyncInline(entries: number, bytes: number, diskIsBusy: boolean): boolean {
    if (this.#pause > 0) this.#pause--;
    this.#isInline =
      !diskIsBusy &&
      this.#pause === 0 &&
      this.#entries <= maxSyncInlineEntries &&
      entries <= 2 * maxSyncInlineEntries &&
      bytes <= maxSyncInlineBytes;
    return this.#isInline;
  }

  observe(entries: number, ms: number): void {
    this.#entries += (entries - this.#entries) * NEWEST;
    // Also applies to fsyncs on another thread, so that inline fsync stays off while the disk is slow.
    if (ms >= SLOW_SYNC_MS) this.#pause = syncRetryBatches;
    if (!this.#isInline) return;
    this.#ms += (Math.min(ms, MAX_STALL * maxSyncInlineMs) - this.#ms) * NEWEST;
    if (this.#ms <= maxSyncInlineMs) return;
    this.#ms = 0;
    this.#pause = syncRetryBatches;
  }
}

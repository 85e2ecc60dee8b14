import { MiB } from "../../lib/bytes.js";
import { platform } from "../../lib/platform.js";
import type { VersionedStore } from "../mvcc/versionedStore.js";

/**
 * How much the pinned history may grow after its first compaction. What that compaction pinned does not count, so that a
 * revision of any size can be delivered.
 */
export const maxPinGrowthBytes = Math.min(256 * MiB, platform.memoryBytes() / 16);

export type PinnedStore = Pick<VersionedStore, "changesFloor" | "pinnedBytes" | "pin">;

/** Keeps compacted changes readable for the watchers that still need them. */
export class HistoryPin {
  #held: { data: PinnedStore; revision: number; release: () => void } | null = null;
  /** The fewest pinned bytes seen since the pinned revision was compacted. */
  #baseBytes = Infinity;

  /** Returns the oldest revision after which watchers can read changes. */
  getFloor(data: PinnedStore): number {
    return Math.min(this.#held?.data === data ? this.#held.revision : Infinity, data.changesFloor);
  }

  /** Moves the pin to `revision`, or as close to it as is still readable. */
  moveTo(data: PinnedStore, revision: number): void {
    const readable = Math.max(revision, this.getFloor(data));
    const release = data.pin(readable);
    this.release();
    this.#held = { data, revision: readable, release };
  }

  release(): void {
    this.#held?.release();
    this.#held = null;
  }

  /** Call after every write. Returns true if the pin holds too much memory. */
  isOverLimit(data: PinnedStore): boolean {
    const isCompacted = this.getFloor(data) < data.changesFloor;
    this.#baseBytes = isCompacted ? Math.min(this.#baseBytes, data.pinnedBytes) : Infinity;
    return isCompacted && data.pinnedBytes > this.#baseBytes + maxPinGrowthBytes;
  }
}

import type { Cursor, Version } from "./versionedStore.js";

/** The list being snapshotted. Nodes are integer IDs, and 0 marks the end. */
export interface SnapshotSource {
  readonly first: number;
  readonly count: number;
  next(node: number): number;
  /** Returns true if the node has not been modified since the snapshot was taken. */
  isUnmodified(node: number): boolean;
  getKey(node: number): Uint8Array;
  getNewest(node: number): Version;
  closed(): void;
}

/** Holds the pairs preserved by copy-on-write. Implemented by an initially empty `SkipList`. */
export interface OldPairs {
  first(): Version | null;
  restorePair(pair: Version): boolean;
  delete(key: Uint8Array): boolean;
}

/**
 * A point-in-time view of a skip list that can be read incrementally while the list is modified.
 *
 * The snapshot is copy-on-write. Before a write modifies a key that has not been read yet, the old pair is copied to a
 * second list, and `next` merges the two lists:
 *
 *     the list      a   b*  d   e*  g        (* changed since the snapshot, so skipped)
 *     old pairs         b       e   f        (f was deleted)
 *     read          a   b   d   e   f   g
 *
 * An open snapshot therefore uses memory only for keys that are modified before they are read.
 */
export class SkipListSnapshot implements Cursor<Version> {
  /** Number of pairs in the snapshot. */
  readonly size: number;
  readonly #source: SnapshotSource;
  readonly #oldPairs: OldPairs;
  /** The next node to read from the live list. */
  #cursor: number;
  /** True if the first old pair has been returned and the next call to `next` must remove it. */
  #wasOldRead = false;
  #open = true;

  constructor(source: SnapshotSource, oldPairs: OldPairs) {
    this.#source = source;
    this.#oldPairs = oldPairs;
    this.size = source.count;
    this.#cursor = source.first;
  }

  /**
   * Returns the next pair as views, valid until the list is modified or `next` is called again. Returns null at the
   * end, or undefined after skipping many modified nodes: yield, then call again.
   */
  next(): Version | null | undefined {
    if (!this.#open) return null;
    this.#dropReadPair();
    for (
      let skipped = 0;
      this.#cursor !== 0 && !this.#source.isUnmodified(this.#cursor);
      skipped++
    ) {
      if (skipped === maxSkipped) return undefined;
      this.#cursor = this.#source.next(this.#cursor);
    }
    const old = this.#oldPairs.first();
    if (old !== null && this.#isBeforeCursor(old.key)) {
      this.#wasOldRead = true;
      return old;
    }
    return this.#nextOfList();
  }

  /** Frees the preserved pairs. Idempotent. */
  close(): void {
    if (!this.#open) return;
    this.#open = false;
    this.#source.closed();
  }

  /** Called by the list before it first modifies or removes a node. */
  changing(node: number): void {
    if (this.#cursor === 0) return;
    const key = this.#source.getKey(node);
    if (Buffer.compare(key, this.#source.getKey(this.#cursor)) < 0) return;
    this.#oldPairs.restorePair(this.#source.getNewest(node));
  }

  /** Called by the list before it removes a node. */
  removing(node: number): void {
    if (node === this.#cursor) this.#cursor = this.#source.next(node);
  }

  #nextOfList(): Version | null {
    const node = this.#cursor;
    if (node === 0) return null;
    this.#cursor = this.#source.next(node);
    return this.#source.getNewest(node);
  }

  #isBeforeCursor(key: Uint8Array): boolean {
    return this.#cursor === 0 || Buffer.compare(key, this.#source.getKey(this.#cursor)) < 0;
  }

  #dropReadPair(): void {
    if (!this.#wasOldRead) return;
    // The last returned pair is still the smallest, because only keys after the cursor have been added since.
    this.#oldPairs.delete(this.#oldPairs.first()!.key);
    this.#wasOldRead = false;
  }
}

/** Maximum number of modified nodes that one call to `next` skips. */
const maxSkipped = 4096;

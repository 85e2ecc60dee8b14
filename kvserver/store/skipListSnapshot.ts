import type { Cursor, Version } from "./versionedStore.js";

/** The list that the snapshot is taken of. Nodes are numbers; 0 is the end. */
export interface SnapshotSource {
  readonly first: number;
  readonly count: number;
  next(node: number): number;
  /** Whether the node still has the value that it had when the snapshot was taken. */
  isOlder(node: number): boolean;
  keyOf(node: number): Uint8Array;
  newestOf(node: number): Version;
  closed(): void;
}

/** The list for old pairs: an empty `SkipList`. */
export interface OldPairs {
  first(): Version | null;
  restorePair(pair: Version): boolean;
  delete(key: Uint8Array): boolean;
}

/**
 * A skip list as it was at one moment, read in slices while the list changes.
 *
 * Taking a snapshot copies nothing. Before a write changes a key that has not been read yet, the old
 * pair is copied to a second list, and `next` merges the two:
 *
 *     the list      a   b*  d   e*  g        (* changed since the snapshot, so skipped)
 *     old pairs         b       e   f        (f was deleted)
 *     read          a   b   d   e   f   g
 *
 * So an open snapshot costs memory only for the keys that change before they are read.
 */
export class SkipListSnapshot implements Cursor<Version> {
  /** Pairs in the snapshot. */
  readonly size: number;
  readonly #source: SnapshotSource;
  readonly #oldPairs: OldPairs;
  /** The next node of the list to read. */
  #cursor: number;
  /** Whether the first old pair was read, so that `next` removes it. */
  #wasOldRead = false;
  #open = true;

  constructor(source: SnapshotSource, oldPairs: OldPairs) {
    this.#source = source;
    this.#oldPairs = oldPairs;
    this.size = source.count;
    this.#cursor = source.first;
  }

  /**
   * The next pair, as views that are valid until the list changes or `next` is called again. Null at
   * the end. Undefined after many new or changed nodes in a row: call again in another turn.
   */
  next(): Version | null | undefined {
    if (!this.#open) return null;
    this.#dropReadPair();
    for (let skipped = 0; this.#cursor !== 0 && !this.#source.isOlder(this.#cursor); skipped++) {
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

  /** Frees the old pairs. Safe to repeat. */
  close(): void {
    if (!this.#open) return;
    this.#open = false;
    this.#source.closed();
  }

  /** The list calls this before it first changes a node's value, or removes the node. */
  changing(node: number): void {
    if (this.#cursor === 0) return;
    const key = this.#source.keyOf(node);
    if (Buffer.compare(key, this.#source.keyOf(this.#cursor)) < 0) return;
    this.#oldPairs.restorePair(this.#source.newestOf(node));
  }

  /** The list calls this before it removes a node. */
  removing(node: number): void {
    if (node === this.#cursor) this.#cursor = this.#source.next(node);
  }

  #nextOfList(): Version | null {
    const node = this.#cursor;
    if (node === 0) return null;
    this.#cursor = this.#source.next(node);
    return this.#source.newestOf(node);
  }

  #isBeforeCursor(key: Uint8Array): boolean {
    return this.#cursor === 0 || Buffer.compare(key, this.#source.keyOf(this.#cursor)) < 0;
  }

  #dropReadPair(): void {
    if (!this.#wasOldRead) return;
    // It is still the first: since it was read, only keys after the cursor were added.
    this.#oldPairs.delete(this.#oldPairs.first()!.key);
    this.#wasOldRead = false;
  }
}

/** Most changed nodes that one call of `next` skips. */
const maxSkipped = 4096;

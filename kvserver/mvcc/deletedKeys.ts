import { noBytes } from "../../lib/bytes.js";
import { keysPerStep } from "../../lib/scheduler.js";
import { left, noNode, right, type DeletionIndex } from "./deletionIndex.js";
import type { History } from "./history.js";
import { justAfter } from "./keyWalk.js";
import { noBlock, type Versions } from "./versions.js";

/**
 * Iterates over the keys of a range that were deleted after a given revision, as `KeyWalk` does over the live keys.
 * It visits only the first such deletion of each key, because later ones delete versions that are too new.
 */
export class DeletedKeys {
  readonly #index: DeletionIndex;
  readonly #versions: Versions;
  readonly #reverse: boolean;
  /** The first event after the revision. */
  readonly #since: number;
  /** `#node` is valid only while `DeletionIndex.insertedCount` equals this value. */
  #insertedCount = -1;
  #node = noNode;
  #from: Uint8Array = noBytes;
  #end: Uint8Array | null = null;

  constructor(history: History, versions: Versions, revision: number, reverse: boolean) {
    this.#index = history.deletions;
    this.#versions = versions;
    this.#reverse = reverse;
    this.#since = history.after(revision);
  }

  /** Indexes one step's worth of the deletions after the revision. The iterator is usable once this returns true. */
  catchUp(): boolean {
    return this.#index.catchUp(this.#since, keysPerStep);
  }

  /** True if deletions were indexed, in which case `restart` must be called before `peek`. */
  get isStale(): boolean {
    return this.#insertedCount !== this.#index.insertedCount;
  }

  /** Repositions the iterator on the range [`from`, `end`). */
  restart(from: Uint8Array, end: Uint8Array | null): void {
    this.#insertedCount = this.#index.insertedCount;
    this.#from = from;
    this.#end = end;
    if (this.#reverse) this.#moveBackTo(this.#index.seek(end, left, this.#since));
    else this.#moveForwardTo(this.#index.seek(from, right, this.#since));
  }

  /** Returns the version that the next deletion deleted, or `noBlock` at the end of the range. */
  peek(): number {
    return this.#node === noNode ? noBlock : this.#index.block(this.#node);
  }

  /** Advances past the key returned by `peek`. */
  advance(): void {
    const index = this.#index;
    if (this.#reverse) return this.#moveBackTo(index.step(this.#node, left, this.#since));
    const key = this.#versions.key(this.peek());
    const next = index.step(this.#node, right, this.#since);
    this.#moveForwardTo(
      this.#hasKey(next, key) ? index.seek(justAfter(key), right, this.#since) : next,
    );
  }

  /** @param node the first deletion of its key. */
  #moveForwardTo(node: number): void {
    const isPastEnd =
      node !== noNode && this.#end !== null && this.#index.compareKey(node, this.#end) >= 0;
    this.#node = isPastEnd ? noNode : node;
  }

  /** @param node the last deletion of its key. */
  #moveBackTo(node: number): void {
    const index = this.#index;
    this.#node = noNode;
    if (node === noNode || index.compareKey(node, this.#from) < 0) return;
    const key = this.#versions.key(index.block(node));
    const hasEarlier = this.#hasKey(index.step(node, left, this.#since), key);
    this.#node = hasEarlier ? index.seek(key, right, this.#since) : node;
  }

  #hasKey(node: number, key: Uint8Array): boolean {
    return node !== noNode && this.#index.compareKey(node, key) === 0;
  }
}

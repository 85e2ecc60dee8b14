import type { ByteHash } from "./byteHash.js";
import { HashIndex } from "./hashIndex.js";
import type { OrderedKeys } from "./keyWalk.js";
import { maxLevels, prefixBytes, prefixInts, readPrefix, SkipListNodes } from "./skipListNodes.js";
import type { Versions } from "./versions.js";

/**
 * Keys longer than this are compared with `Buffer.compare`. For shorter keys, a JavaScript loop is faster than the
 * native call.
 */
const maxInlineCompareBytes = prefixBytes + 100;
/** Skip list level that determines the batch size for reverse iteration: 16 keys on average. */
const reverseStepLevel = 2;
/** A `Buffer` method, but it can be called on any `Uint8Array`. */
const compareRanges = Buffer.prototype.compare;

/**
 * The key index of a `SkipList`: nodes linked in key order on multiple levels.
 *
 * Point lookups use a hash index, which is about seven times faster than a skip list search at one million keys. Only
 * inserts and deletes need the search. Keys that arrive in ascending order, as they do from a snapshot, are appended
 * without one.
 */
export class SkipListKeys implements OrderedKeys {
  readonly nodes = new SkipListNodes();
  readonly #versions: Versions;
  readonly #index = new HashIndex();
  readonly #hasher: ByteHash;
  /** The last node on each level. */
  readonly #tails = new Int32Array(maxLevels);
  /** The per-level predecessors of the key that was last searched for, inserted or removed. */
  readonly #path = new Int32Array(maxLevels);
  /** The prefix of the key in the current operation. */
  readonly #prefix = new Int32Array(prefixInts);
  /** The hash of the key last passed to `find`. */
  #hash = 0;
  #height = 1;
  #count = 0;
  #modCount = 0;

  /**
   * @param versions stores the key bytes.
   * @param hasher determines each key's index slot and node height.
   */
  constructor(versions: Versions, hasher: ByteHash) {
    this.#versions = versions;
    this.#hasher = hasher;
  }

  get count(): number {
    return this.#count;
  }

  get modCount(): number {
    return this.#modCount;
  }

  /** Returns the key's node, or 0 if the key does not exist. */
  find(key: Uint8Array): number {
    this.#hash = this.#hasher.hash(key);
    readPrefix(key, this.#prefix);
    let node = this.#index.first(this.#hash);
    while (node !== 0 && !this.#equals(node, key)) node = this.#index.next();
    return node;
  }

  /** Inserts a key. Must directly follow a `find` that missed. The caller sets the node's block. */
  insert(key: Uint8Array): number {
    if (this.#isAfterLast(key)) this.#path.set(this.#tails);
    else this.#findPath(key);
    return this.#insertAfterPath(key);
  }

  /** Appends the key if it sorts after all existing keys; otherwise returns 0. */
  insertLast(key: Uint8Array): number {
    readPrefix(key, this.#prefix);
    if (!this.#isAfterLast(key)) return 0;
    this.#hash = this.#hasher.hash(key);
    this.#path.set(this.#tails);
    return this.#insertAfterPath(key);
  }

  /** Removes a key. Must directly follow the `find` that returned `node`. */
  remove(node: number, key: Uint8Array): void {
    // A range delete removes keys in order, so the previous search path can usually be reused.
    if (this.nodes.next(this.#path[0]!) !== node) this.#findPath(key);
    this.#unlink(node);
    this.#index.remove(this.#hash, node);
    this.nodes.destroy(node);
    this.#modCount++;
    this.#count--;
  }

  next(node: number): number {
    return this.nodes.next(node);
  }

  newest(node: number): number {
    return this.nodes.block(node);
  }

  lowerBound(key: Uint8Array): number {
    readPrefix(key, this.#prefix);
    this.#findPath(key);
    return this.nodes.next(this.#path[0]!);
  }

  /** Returns a batch of nodes that immediately precede `end`, starting at its predecessor on `reverseStepLevel`. */
  before(end: number): number[] {
    if (end !== 0) this.lowerBound(this.#versions.key(this.nodes.block(end)));
    const path = end === 0 ? this.#tails : this.#path;
    const nodes: number[] = [];
    const from = path[Math.min(reverseStepLevel, this.#height - 1)]! || this.nodes.next(0);
    for (let node = from; node !== end; node = this.nodes.next(node)) nodes.push(node);
    return nodes;
  }

  #insertAfterPath(key: Uint8Array): number {
    const height = getHeight(this.#hash);
    while (this.#height < height) {
      this.#path[this.#height] = 0;
      this.#tails[this.#height++] = 0;
    }
    const node = this.nodes.create(height);
    this.nodes.setPrefix(node, this.#prefix);
    this.nodes.setKeyLength(node, key.length);
    for (let level = 0; level < height; level++) this.#link(node, level);
    this.#index.add(this.#hash, node);
    this.#modCount++;
    this.#count++;
    return node;
  }

  #link(node: number, level: number): void {
    const before = this.#path[level]!;
    const after = this.nodes.nextAt(before, level);
    this.nodes.setNextAt(node, level, after);
    this.nodes.setNextAt(before, level, node);
    if (after === 0) this.#tails[level] = node;
  }

  #unlink(node: number): void {
    for (let level = 0; level < this.#height; level++) {
      const before = this.#path[level]!;
      if (this.nodes.nextAt(before, level) !== node) return;
      const after = this.nodes.nextAt(node, level);
      this.nodes.setNextAt(before, level, after);
      if (after === 0) this.#tails[level] = before;
    }
  }

  #isAfterLast(key: Uint8Array): boolean {
    const last = this.#tails[0]!;
    return last !== 0 && this.#compare(last, key) < 0;
  }

  /** Computes `#path` for `key`. `#prefix` must already hold the key's prefix. */
  #findPath(key: Uint8Array): void {
    let node = 0;
    // The node that ended the search on the level above. It is >= `key`, so it need not be compared again.
    let notSmaller = 0;
    for (let level = this.#height - 1; level >= 0; level--) {
      let next = this.nodes.nextAt(node, level);
      while (next !== notSmaller && next !== 0 && this.#compare(next, key) < 0) {
        node = next;
        next = this.nodes.nextAt(node, level);
      }
      notSmaller = next;
      this.#path[level] = node;
    }
  }

  /** Returns a negative number if the node's key sorts before `key`, whose prefix must be in `#prefix`. */
  #compare(node: number, key: Uint8Array): number {
    const byPrefix = this.nodes.comparePrefix(node, this.#prefix);
    return byPrefix === 0 ? this.#compareAfterPrefix(node, key) : byPrefix;
  }

  #compareAfterPrefix(node: number, key: Uint8Array): number {
    const nodeLength = this.nodes.keyLength(node);
    const common = Math.min(nodeLength, key.length);
    if (common > prefixBytes) {
      const block = this.nodes.block(node);
      const { bytes } = this.#versions.getMemory(block);
      const offset = this.#versions.keyOffset(block);
      if (common > maxInlineCompareBytes) {
        const end = offset + common;
        const order = compareRanges.call(
          bytes,
          key,
          prefixBytes,
          common,
          offset + prefixBytes,
          end,
        );
        return order === 0 ? nodeLength - key.length : order;
      }
      for (let i = prefixBytes; i < common; i++) {
        const difference = bytes[offset + i]! - key[i]!;
        if (difference !== 0) return difference;
      }
    }
    return nodeLength - key.length;
  }

  #equals(node: number, key: Uint8Array): boolean {
    return this.nodes.keyLength(node) === key.length && this.#compare(node, key) === 0;
  }
}

/**
 * Derives a node's height from its hash, with a promotion probability of 1/4. The hash is keyed, so clients cannot
 * choose keys that degrade searches.
 */
function getHeight(hash: number): number {
  const trailingZeros = 31 - Math.clz32(hash & -hash);
  return hash === 0 ? maxLevels : 1 + (trailingZeros >> 1);
}

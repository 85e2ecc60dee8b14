import type { ByteHash } from "./byteHash.js";
import { HashIndex } from "./hashIndex.js";
import type { OrderedKeys } from "./keyWalk.js";
import { maxLevels, prefixBytes, prefixInts, readPrefix, SkipListNodes } from "./skipListNodes.js";
import type { Versions } from "./versions.js";

/** Longer keys are compared by native code; calling it costs as much as comparing 100 bytes here. */
const maxComparedHere = prefixBytes + 100;
/** `before` goes back to a key on this level: 16 keys on average. */
const levelOfSteps = 2;
/** Works on any `Uint8Array`. */
const compareRanges = Buffer.prototype.compare;

/**
 * The keys of a `SkipList`: nodes on several levels, linked in the order of the keys.
 *
 * A hash index finds existing keys: with a million keys that is about seven times faster than a
 * search through the levels, which only a new or a deleted key needs. Keys that arrive in order, as
 * from a snapshot, are appended without a search.
 */
export class SkipListKeys implements OrderedKeys {
  readonly nodes = new SkipListNodes();
  readonly #versions: Versions;
  readonly #index = new HashIndex();
  readonly #hasher: ByteHash;
  /** The last node on each level. */
  readonly #tails = new Int32Array(maxLevels);
  /** On each level the last node before the key that was last searched, added or removed. */
  readonly #path = new Int32Array(maxLevels);
  /** The first bytes of the key that the current call is about. */
  readonly #prefix = new Int32Array(prefixInts);
  /** The hash of the key that `find` was last called with. */
  #hash = 0;
  #height = 1;
  #count = 0;
  #links = 0;

  /**
   * @param versions contains the keys.
   * @param hasher decides about the place in the index and the height.
   */
  constructor(versions: Versions, hasher: ByteHash) {
    this.#versions = versions;
    this.#hasher = hasher;
  }

  get count(): number {
    return this.#count;
  }

  get links(): number {
    return this.#links;
  }

  /** The key's node, or 0. */
  find(key: Uint8Array): number {
    this.#hash = this.#hasher.hash(key);
    readPrefix(key, this.#prefix);
    let node = this.#index.first(this.#hash);
    while (node !== 0 && !this.#equals(node, key)) node = this.#index.next();
    return node;
  }

  /** Adds the key that `find` has just not found. The caller sets the node's block. */
  insert(key: Uint8Array): number {
    if (this.#isAfterLast(key)) this.#path.set(this.#tails);
    else this.#findPath(key);
    return this.#insertAfterPath(key);
  }

  /** Adds the key if it comes after all others; otherwise returns 0. */
  insertLast(key: Uint8Array): number {
    readPrefix(key, this.#prefix);
    if (!this.#isAfterLast(key)) return 0;
    this.#hash = this.#hasher.hash(key);
    this.#path.set(this.#tails);
    return this.#insertAfterPath(key);
  }

  /** Removes the key that `find` has just found. */
  remove(node: number, key: Uint8Array): void {
    // The keys of a range are removed in their order, and then the path to the last key leads to this one, too.
    if (this.nodes.next(this.#path[0]!) !== node) this.#findPath(key);
    this.#unlink(node);
    this.#index.remove(this.#hash, node);
    this.nodes.destroy(node);
    this.#links++;
    this.#count--;
  }

  next(node: number): number {
    return this.nodes.next(node);
  }

  newest(node: number): number {
    return this.nodes.block(node);
  }

  notBefore(key: Uint8Array): number {
    readPrefix(key, this.#prefix);
    this.#findPath(key);
    return this.nodes.next(this.#path[0]!);
  }

  /** The nodes from the last one on a higher level up to `end`. */
  before(end: number): number[] {
    if (end !== 0) this.notBefore(this.#versions.key(this.nodes.block(end)));
    const path = end === 0 ? this.#tails : this.#path;
    const nodes: number[] = [];
    const from = path[Math.min(levelOfSteps, this.#height - 1)]! || this.nodes.next(0);
    for (let node = from; node !== end; node = this.nodes.next(node)) nodes.push(node);
    return nodes;
  }

  #insertAfterPath(key: Uint8Array): number {
    const height = heightOf(this.#hash);
    while (this.#height < height) {
      this.#path[this.#height] = 0;
      this.#tails[this.#height++] = 0;
    }
    const node = this.nodes.create(height);
    this.nodes.setPrefix(node, this.#prefix);
    this.nodes.setKeyLength(node, key.length);
    for (let level = 0; level < height; level++) this.#link(node, level);
    this.#index.add(this.#hash, node);
    this.#links++;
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

  /** Fills `#path`. `#prefix` must hold the key's first bytes. */
  #findPath(key: Uint8Array): void {
    let node = 0;
    // The last key that was compared on the level above, and found not to be smaller.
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

  /** Below 0 when the node's key is smaller. `#prefix` must hold the first bytes of `key`. */
  #compare(node: number, key: Uint8Array): number {
    const byPrefix = this.nodes.comparePrefix(node, this.#prefix);
    return byPrefix === 0 ? this.#compareAfterPrefix(node, key) : byPrefix;
  }

  #compareAfterPrefix(node: number, key: Uint8Array): number {
    const nodeLength = this.nodes.keyLength(node);
    const common = Math.min(nodeLength, key.length);
    if (common > prefixBytes) {
      const block = this.nodes.block(node);
      const { bytes } = this.#versions.memoryOf(block);
      const offset = this.#versions.keyOffset(block);
      if (common > maxComparedHere) {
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
 * The number of levels of a new node: a quarter of the nodes of each level reach the next one. The
 * hash is secret, so no client can choose keys that make searches slow.
 */
function heightOf(hash: number): number {
  const zerosAtEnd = 31 - Math.clz32(hash & -hash);
  return hash === 0 ? maxLevels : 1 + (zerosAtEnd >> 1);
}

import { copyIntoLarger } from "../../lib/bytes.js";
import { RowPages } from "./rowPages.js";
import type { SkipListNodes } from "./skipListNodes.js";
import type { Versions } from "./versions.js";

/** Length of the key prefix in an entry, in 32-bit words. */
const prefixInts = 5;
const prefixBytes = 4 * prefixInts;
const entryInts = prefixInts + 1;
const maxEntries = 32;
/**
 * Neighboring spans are merged if together they have at most this many entries. It is less than `maxEntries`, so that a
 * span that has just been split is not merged again.
 */
const maxMergedEntries = 24;
const spanInts = maxEntries * entryInts;
const pageShift = 7;
const spansPerPage = 1 << pageShift;
/** Enough for any store, because each new level takes 16 times as many insertions as the one below it. */
const maxLevels = 16;

/**
 * The levels of a deterministic skip list. Level 0 has an entry for every node. Each level is divided into spans of up
 * to 32 entries, and the first key of each span is promoted to the level above:
 *
 *     level 2   | head                              p             |
 *     level 1   | head        d         k       | | p       t     |
 *     level 0   | head a c | | d e h | | k m n  | | p q s | | t w |
 *
 *     entry     | key's first 20 bytes | node on level 0, otherwise the span below that starts with this key |
 *
 * A span is contiguous in memory. With a separately linked entry per key and level, a search among millions of keys
 * would take about twenty cache misses, which is most of the cost of a put.
 *
 * The class has one position, which the `seek` methods set and the other methods use.
 */
export class SkipListLevels {
  readonly #nodes: SkipListNodes;
  readonly #versions: Versions;
  readonly #rows = new RowPages(pageShift, spanInts);
  readonly #pages = this.#rows.pages;
  /** The number of entries in each span. */
  #counts = new Uint8Array(spansPerPage);
  /** The position: a span and an index into it, per level. The top level has only one span. */
  readonly #spans = new Int32Array(maxLevels);
  readonly #indexes = new Int32Array(maxLevels);
  #top = 0;
  /** The prefix of the key that was last sought, and the space to assemble an entry. */
  readonly #entry = new Int32Array(entryInts);

  constructor(nodes: SkipListNodes, versions: Versions) {
    this.#nodes = nodes;
    this.#versions = versions;
    this.#createHeadSpan(0);
  }

  /** Total allocated memory, in bytes. */
  get memoryBytes(): number {
    return this.#rows.memoryBytes;
  }

  /** The node at the position. */
  get node(): number {
    return this.#getTarget(this.#spans[0]!, this.#indexes[0]!);
  }

  /** Moves to the last node whose key is less than `key`, or to the head. */
  seek(key: Uint8Array): void {
    readPrefix(key, this.#entry);
    for (let level = this.#top; level >= 0; level--) {
      const span = this.#descendTo(level);
      // The level above has established that the first entry is less than the key.
      let low = 0;
      for (let high = this.#counts[span]!; high - low > 1;) {
        const middle = (low + high) >> 1;
        if (this.#isLess(level, span, middle, key)) low = middle;
        else high = middle;
      }
      this.#indexes[level] = low;
    }
  }

  /** Moves to the last node, or to the head of an empty list. */
  seekLast(): void {
    for (let level = this.#top; level >= 0; level--)
      this.#indexes[level] = this.#counts[this.#descendTo(level)]! - 1;
  }

  /** Like `seek`, without a search. Returns false, with an unspecified position, unless all keys are less than `key`. */
  seekPastAll(key: Uint8Array): boolean {
    readPrefix(key, this.#entry);
    this.seekLast();
    return this.node === 0 || this.#isLess(0, this.#spans[0]!, this.#indexes[0]!, key);
  }

  /** Returns the nodes of the position's span up to and including the position, without the head. */
  listSpan(): number[] {
    const nodes: number[] = [];
    for (let index = 0; index <= this.#indexes[0]!; index++) {
      const node = this.#getTarget(this.#spans[0]!, index);
      if (node !== 0) nodes.push(node);
    }
    return nodes;
  }

  /** Inserts the node of the key that was last sought. Invalidates the position. */
  insertNext(node: number): void {
    this.#entry[prefixInts] = node;
    const isLast = this.#nodes.next(node) === 0;
    for (let level = 0; ; level++) {
      const span = this.#spans[level]!;
      const index = this.#indexes[level]! + 1;
      if (this.#counts[span]! < maxEntries) return this.#insertEntry(span, index);
      // When appending at the end, keep the old span full. Keys that arrive in order, as from a snapshot, then waste no
      // space.
      const kept = isLast ? maxEntries : maxEntries / 2;
      const right = this.#createSpan();
      this.#moveEntries(span, kept, right);
      if (index < kept) this.#insertEntry(span, index);
      else this.#insertEntry(right, index - kept);
      copyInts(this.#getPage(right), getOffset(right, 0), this.#entry, 0, prefixInts);
      this.#entry[prefixInts] = right;
      if (level === this.#top) this.#addLevel();
    }
  }

  /** Removes the entry that follows the position. Invalidates the position. */
  removeNext(): void {
    let level = 0;
    while (this.#indexes[level]! + 1 === this.#counts[this.#spans[level]!]) level++;
    this.#indexes[level]!++;
    while (--level >= 0) {
      this.#descendTo(level);
      this.#indexes[level] = 0;
    }
    this.#removeEntry(0);
  }

  /** Sets the position's span on `level` from the level above, and returns it. */
  #descendTo(level: number): number {
    if (level < this.#top)
      this.#spans[level] = this.#getTarget(this.#spans[level + 1]!, this.#indexes[level + 1]!);
    return this.#spans[level]!;
  }

  /** Returns true if an entry sorts before `key`, whose prefix must be in `#entry`. */
  #isLess(level: number, span: number, index: number, key: Uint8Array): boolean {
    const page = this.#getPage(span);
    const offset = getOffset(span, index);
    for (let i = 0; i < prefixInts; i++) {
      const own = page[offset + i]!;
      const other = this.#entry[i]!;
      if (own !== other) return own < other;
    }
    let target = page[offset + prefixInts]!;
    for (let above = level; above > 0; above--) target = this.#getTarget(target, 0);
    return this.#versions.compareKey(this.#nodes.block(target), key, prefixBytes) < 0;
  }

  #insertEntry(span: number, index: number): void {
    const page = this.#getPage(span);
    const offset = getOffset(span, index);
    const end = getOffset(span, this.#counts[span]!++);
    if (offset < end) page.copyWithin(offset + entryInts, offset, end);
    copyInts(this.#entry, 0, page, offset, entryInts);
  }

  /** Removes the position's entry on `level`. The head is never removed, so the top span never becomes empty. */
  #removeEntry(level: number): void {
    const span = this.#spans[level]!;
    const index = this.#indexes[level]!;
    const page = this.#getPage(span);
    const offset = getOffset(span, index);
    page.copyWithin(offset, offset + entryInts, getOffset(span, this.#counts[span]!--));
    if (level === this.#top) return;
    if (this.#counts[span] === 0) return this.#removeSpan(level, span);
    // The key that is now first in its span is promoted in place of the removed one.
    for (let below = level; below < this.#top && this.#indexes[below] === 0; below++) {
      const above = this.#spans[below + 1]!;
      const to = getOffset(above, this.#indexes[below + 1]!);
      copyInts(page, offset, this.#getPage(above), to, prefixInts);
    }
    const indexAbove = this.#indexes[level + 1]!;
    if (!this.#merge(level, indexAbove)) this.#merge(level, indexAbove + 1);
  }

  /** Appends a span on `level` to its predecessor if both are sparse. `index` is its entry on the level above. */
  #merge(level: number, index: number): boolean {
    const above = this.#spans[level + 1]!;
    if (index === 0 || index === this.#counts[above]) return false;
    const left = this.#getTarget(above, index - 1);
    const right = this.#getTarget(above, index);
    if (this.#counts[left]! + this.#counts[right]! > maxMergedEntries) return false;
    this.#moveEntries(right, 0, left);
    this.#indexes[level + 1] = index;
    this.#removeSpan(level, right);
    return true;
  }

  #removeSpan(level: number, span: number): void {
    this.#rows.release(span);
    this.#removeEntry(level + 1);
  }

  /** Moves the entries of `from` that start at `index` to the end of `to`. */
  #moveEntries(from: number, index: number, to: number): void {
    const count = this.#counts[from]! - index;
    const [source, target] = [getOffset(from, index), getOffset(to, this.#counts[to]!)];
    copyInts(this.#getPage(from), source, this.#getPage(to), target, count * entryInts);
    this.#counts[from] = index;
    this.#counts[to]! += count;
  }

  #addLevel(): void {
    const span = this.#createHeadSpan(this.#spans[this.#top++]!);
    this.#spans[this.#top] = span;
    this.#indexes[this.#top] = 0;
  }

  /** Returns a span with only the head, whose prefix is never read. */
  #createHeadSpan(target: number): number {
    const span = this.#createSpan();
    this.#counts[span] = 1;
    this.#getPage(span)[getOffset(span, 0) + prefixInts] = target;
    return span;
  }

  /** Returns an empty span. */
  #createSpan(): number {
    const span = this.#rows.allocate();
    if (span === this.#counts.length)
      this.#counts = copyIntoLarger(this.#counts, new Uint8Array(2 * span));
    return span;
  }

  #getTarget(span: number, index: number): number {
    return this.#getPage(span)[getOffset(span, index) + prefixInts]!;
  }

  #getPage(span: number): Int32Array {
    return this.#pages[span >> pageShift]!;
  }
}

function getOffset(span: number, index: number): number {
  return (span & (spansPerPage - 1)) * spanInts + index * entryInts;
}

function copyInts(
  from: Int32Array,
  start: number,
  to: Int32Array,
  at: number,
  count: number,
): void {
  for (let i = 0; i < count; i++) to[at + i] = from[start + i]!;
}

/**
 * Fills `prefix` with the key's leading bytes, zero-padded. The words are encoded so that signed integer comparison
 * matches lexicographic byte order.
 */
function readPrefix(key: Uint8Array, prefix: Int32Array): void {
  for (let i = 0; i < prefixInts; i++) {
    const at = 4 * i;
    const word = at + 4 <= key.length ? wordAt(key, at) : lastWord(key, at);
    prefix[i] = word ^ 0x80000000;
  }
}

function wordAt(key: Uint8Array, at: number): number {
  return (key[at]! << 24) | (key[at + 1]! << 16) | (key[at + 2]! << 8) | key[at + 3]!;
}

function lastWord(key: Uint8Array, from: number): number {
  let word = 0;
  for (let at = from; at < key.length; at++) word |= key[at]! << (24 - 8 * (at - from));
  return word;
}

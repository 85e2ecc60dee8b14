import { copyIntoLarger } from "../../lib/bytes.js";
import type { Invariants } from "../../lib/invariant.js";
import { RowPages } from "./rowPages.js";

export const maxEntries = 32;
const maxPrefixWords = 24;
const inlineWords = 5;
/** A shorter extension of a prefix seldom repays reading the span's keys. */
const minExtensionWords = 3;
const entryInts = inlineWords + 1;
const spanInts = maxPrefixWords + maxEntries * entryInts;
const pageShift = 7;
const spansPerPage = 1 << pageShift;
/** Flipped in every word, so that signed integer comparison matches lexicographic byte order. */
const signBit = 1 << 31;

/** As much of a key as a span can store, in zero-padded 32-bit words. */
export class KeyWords {
  readonly words = new Int32Array(maxPrefixWords + inlineWords).fill(signBit);
  /** The words from this index on are padding. */
  #count = 0;

  /** Loads the key that occupies `length` bytes from `start`. */
  load(bytes: Uint8Array, start: number, length: number): this {
    const { words } = this;
    const end = start + Math.min(length, 4 * words.length);
    let count = 0;
    let at = start;
    for (; at + 4 <= end; at += 4) words[count++] = readWord(bytes, at) ^ signBit;
    if (at < end) words[count++] = readPartialWord(bytes, at, end) ^ signBit;
    for (let stale = count; stale < this.#count; stale++) words[stale] = signBit;
    this.#count = count;
    return this;
  }
}

/**
 * The spans of `SkipListLevels`: sorted arrays of entries, each with a target and enough of its key to decide most
 * comparisons. A span stores a common prefix of its keys once, and each entry stores the 20 bytes that follow it:
 *
 *     prefix    | tenant/42/orders |                                      up to 96 bytes, in whole words
 *     entry 0                      |                      | target |
 *     entry 1                      | /2031-05-17/0b9c41e7 | target |
 *     entry 2                      | /2031-05-17/d27a90f3 | target |
 *
 * A search never compares entry 0, so its key need not have the prefix, and its inline bytes are unspecified.
 *
 * The prefix need not be the longest possible. Shortening it only moves words into the entries, and happens whenever a
 * key requires it. Extending it takes the full keys, so the caller decides when that is worthwhile.
 */
export class SkipListSpans {
  readonly #rows: RowPages;
  readonly #pages: RowPages["pages"];
  /** The number of entries in each span. */
  #counts = new Uint8Array(spansPerPage);
  /** The length of each span's prefix, in words. */
  #prefixLengths = new Uint8Array(spansPerPage);

  constructor(invariants: Invariants) {
    this.#rows = new RowPages(invariants, pageShift, spanInts);
    this.#pages = this.#rows.pages;
  }

  /** For the tests that check the structure. @internal */
  get parts(): { rows: RowPages } {
    return { rows: this.#rows };
  }

  /** Total allocated memory, in bytes. */
  get memoryBytes(): number {
    return this.#rows.memoryBytes;
  }

  /** Returns an empty span. */
  create(): number {
    const span = this.#rows.allocate();
    if (span === this.#counts.length) {
      this.#counts = copyIntoLarger(this.#counts, new Uint8Array(2 * span));
      this.#prefixLengths = copyIntoLarger(this.#prefixLengths, new Uint8Array(2 * span));
    }
    this.#prefixLengths[span] = 0;
    return span;
  }

  /** Frees an empty span. */
  release(span: number): void {
    this.#rows.release(span);
  }

  count(span: number): number {
    return this.#counts[span]!;
  }

  target(span: number, index: number): number {
    return this.#getPage(span)[getEntryOffset(span, index) + inlineWords]!;
  }

  /** Returns how many leading bytes of each key the span stores, including padding. */
  storedBytes(span: number): number {
    return 4 * (this.#prefixLengths[span]! + inlineWords);
  }

  /** Returns 0 if the key has the span's prefix, and a negative number if the prefix sorts before it. */
  comparePrefix(span: number, key: KeyWords): number {
    const at = this.#matchPrefix(span, key);
    if (at === this.#prefixLengths[span]) return 0;
    return this.#getPage(span)[getPrefixOffset(span) + at]! < key.words[at]! ? -1 : 1;
  }

  /** Compares an entry with a key that has the span's prefix. Returns 0 if the stored bytes don't decide. */
  compareEntry(span: number, index: number, { words }: KeyWords): number {
    const page = this.#getPage(span);
    const offset = getEntryOffset(span, index);
    const skipped = this.#prefixLengths[span]!;
    for (let i = 0; i < inlineWords; i++) {
      const own = page[offset + i]!;
      const other = words[skipped + i]!;
      if (own !== other) return own < other ? -1 : 1;
    }
    return 0;
  }

  /** Inserts an entry. Unless it is entry 0, the caller must then set its key. */
  insert(span: number, index: number, target: number): void {
    const page = this.#getPage(span);
    const offset = getEntryOffset(span, index);
    const end = getEntryOffset(span, this.#counts[span]!++);
    if (offset < end) page.copyWithin(offset + entryInts, offset, end);
    page[offset + inlineWords] = target;
  }

  /** Stores an entry's key, and shortens the prefix if the key does not have it. */
  setKey(span: number, index: number, key: KeyWords): void {
    const length = this.#matchPrefix(span, key);
    this.#shortenPrefix(span, length);
    copyInts(key.words, length, this.#getPage(span), getEntryOffset(span, index), inlineWords);
  }

  remove(span: number, index: number, count: number): void {
    const offset = getEntryOffset(span, index);
    const end = getEntryOffset(span, this.#counts[span]!);
    this.#getPage(span).copyWithin(offset, offset + count * entryInts, end);
    this.#counts[span]! -= count;
  }

  /** Moves the entries from `index` on to a new span, and returns it. */
  split(span: number, index: number): number {
    const right = this.create();
    this.#setPrefix(right, this.#getPage(span), getPrefixOffset(span), this.#prefixLengths[span]!);
    this.#moveEntries(span, index, right);
    return right;
  }

  /** Moves all entries of `right`, the first of which has `firstKey`, to the end of `left`. */
  merge(left: number, right: number, firstKey: KeyWords): void {
    const length = Math.min(this.#matchPrefix(left, firstKey), this.#matchPrefix(right, firstKey));
    this.#shortenPrefix(left, length);
    this.#shortenPrefix(right, length);
    const index = this.#counts[left]!;
    this.#moveEntries(right, 0, left);
    this.setKey(left, index, firstKey);
  }

  /** Returns true if the keys have at least `minExtensionWords` in common after the span's prefix. */
  canExtendPrefix(span: number): boolean {
    const last = this.#counts[span]! - 1;
    if (last < 2 || this.#prefixLengths[span] === maxPrefixWords) return false;
    const page = this.#getPage(span);
    const [low, high] = [getEntryOffset(span, 1), getEntryOffset(span, last)];
    for (let i = 0; i < minExtensionWords; i++) if (page[low + i] !== page[high + i]) return false;
    return true;
  }

  /** Takes as long a prefix as possible from `key`. The caller must then set the key of every entry again. */
  resetPrefix(span: number, key: KeyWords): void {
    this.#setPrefix(span, key.words, 0, maxPrefixWords);
  }

  #setPrefix(span: number, from: Int32Array, start: number, length: number): void {
    copyInts(from, start, this.#getPage(span), getPrefixOffset(span), length);
    this.#prefixLengths[span] = length;
  }

  /** Returns how many words of the span's prefix the key starts with. */
  #matchPrefix(span: number, { words }: KeyWords): number {
    const length = this.#prefixLengths[span]!;
    const page = this.#getPage(span);
    const offset = getPrefixOffset(span);
    let matched = 0;
    while (matched < length && page[offset + matched] === words[matched]) matched++;
    return matched;
  }

  /** Moves the prefix's words from `length` on to the front of each entry, whose last words drop out. */
  #shortenPrefix(span: number, length: number): void {
    const moved = Math.min(this.#prefixLengths[span]! - length, inlineWords);
    if (moved === 0) return;
    const page = this.#getPage(span);
    for (let index = 1; index < this.#counts[span]!; index++) {
      const offset = getEntryOffset(span, index);
      for (let i = inlineWords - 1; i >= moved; i--) page[offset + i] = page[offset + i - moved]!;
      copyInts(page, getPrefixOffset(span) + length, page, offset, moved);
    }
    this.#prefixLengths[span] = length;
  }

  /** Moves the entries of `from` that start at `index` to the end of `to`, which must have the same prefix. */
  #moveEntries(from: number, index: number, to: number): void {
    const count = this.#counts[from]! - index;
    const [source, target] = [getEntryOffset(from, index), getEntryOffset(to, this.#counts[to]!)];
    copyInts(this.#getPage(from), source, this.#getPage(to), target, count * entryInts);
    this.#counts[from] = index;
    this.#counts[to]! += count;
  }

  #getPage(span: number): Int32Array {
    return this.#pages[span >> pageShift]!;
  }
}

function getPrefixOffset(span: number): number {
  return (span & (spansPerPage - 1)) * spanInts;
}

function getEntryOffset(span: number, index: number): number {
  return getPrefixOffset(span) + maxPrefixWords + index * entryInts;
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

function readWord(bytes: Uint8Array, at: number): number {
  return (bytes[at]! << 24) | (bytes[at + 1]! << 16) | (bytes[at + 2]! << 8) | bytes[at + 3]!;
}

function readPartialWord(bytes: Uint8Array, start: number, end: number): number {
  let word = 0;
  for (let at = start; at < end; at++) word |= bytes[at]! << (24 - 8 * (at - start));
  return word;
}

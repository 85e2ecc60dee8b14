/** Sorted, deduplicated byte strings. A string's "rank" is its index in `sorted`. */
export interface SortedBytes {
  readonly sorted: readonly Buffer[];
  /** For each input string, its index in `sorted`. */
  readonly ranks: Int32Array;
}

/** The strings are referenced, not copied. */
export function sortBytes(strings: readonly Uint8Array[]): SortedBytes {
  const views = strings.map((bytes) => Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length));
  const order = [...views.keys()].sort((a, b) => views[a]!.compare(views[b]!));
  const sorted: Buffer[] = [];
  const ranks = new Int32Array(strings.length);
  for (const index of order) {
    const view = views[index]!;
    if (!sorted.at(-1)?.equals(view)) sorted.push(view);
    ranks[index] = sorted.length - 1;
  }
  return { sorted, ranks };
}

/** Finds the strings of a set that are prefixes of a given string. */
export class PrefixIndex {
  readonly maxLength: number;
  readonly #sorted: readonly Buffer[];
  /** For each string, the index of its longest proper prefix in the set, or -1. */
  readonly #parents: Int32Array;

  constructor(sorted: readonly Buffer[]) {
    this.#sorted = sorted;
    this.maxLength = sorted.reduce((max, { length }) => Math.max(max, length), 0);
    this.#parents = new Int32Array(sorted.length);
    for (const [rank, bytes] of sorted.entries()) {
      // Any prefix of a string either is its predecessor or is a prefix of that predecessor.
      this.#parents[rank] = this.#longestPrefix(rank - 1, bytes, 0);
    }
  }

  parentOf(rank: number): number {
    return this.#parents[rank]!;
  }

  /** Returns the indexes of all strings that occur in `bytes` at `offset`, longest first. */
  prefixesAt(bytes: Buffer, offset: number): number[] {
    let low = 0;
    let high = this.#sorted.length;
    const end = Math.min(offset + this.maxLength, bytes.length);
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (this.#sorted[middle]!.compare(bytes, offset, end) <= 0) low = middle + 1;
      else high = middle;
    }
    const found: number[] = [];
    let rank = this.#longestPrefix(low - 1, bytes, offset);
    for (; rank >= 0; rank = this.#parents[rank]!) found.push(rank);
    return found;
  }

  /** Returns the longest of `from` and its prefixes that occurs in `bytes` at `offset`. */
  #longestPrefix(from: number, bytes: Buffer, offset: number): number {
    let rank = from;
    while (rank >= 0 && !standsAt(this.#sorted[rank]!, bytes, offset)) rank = this.#parents[rank]!;
    return rank;
  }
}

function standsAt(part: Buffer, whole: Buffer, offset: number): boolean {
  const end = offset + part.length;
  return end <= whole.length && part.compare(whole, offset, end) === 0;
}

import { equalBytes } from "../../lib/bytes.js";
import { endOfKeys, isBeforeEnd, type Range } from "../../proto/keyValue.js";

/** A set of keys, made of ranges. */
export class KeyRanges {
  /** Sorted, and no two of them overlap or touch. None of them is a single key. */
  readonly #ranges: readonly Range[];

  /** @param ranges in any order. */
  constructor(ranges: readonly Range[]) {
    const merged: Range[] = [];
    const withEnds = ranges.flatMap(withEnd);
    for (const range of withEnds.sort((a, b) => Buffer.compare(a.key, b.key))) {
      const last = merged.at(-1);
      if (last === undefined || endsBefore(last, range.key)) merged.push(range);
      else if (compareEnds(last.end, range.end) < 0)
        merged[merged.length - 1] = { key: last.key, end: range.end };
    }
    this.#ranges = merged;
  }

  get isEmpty(): boolean {
    return this.#ranges.length === 0;
  }

  /** True when the set contains every possible key. */
  get isAll(): boolean {
    const first = this.#ranges[0];
    return first !== undefined && first.key.length === 0 && isEndOfKeys(first.end);
  }

  /** Whether every key of `range` is in the set. */
  includes(range: Range): boolean {
    const around = this.#lastFrom(range.key);
    if (around === undefined) return false;
    if (range.end.length === 0) return isBeforeEnd(range.key, around);
    return compareEnds(range.end, around.end) <= 0;
  }

  /** Whether any key of `range`, which is no single key, may be in the set. */
  overlaps({ key, end }: Range): boolean {
    return this.#ranges.some(
      (range) =>
        isBeforeEnd(key, range) && (isEndOfKeys(end) || Buffer.compare(range.key, end) < 0),
    );
  }

  /** The last range that does not begin after `key`. */
  #lastFrom(key: Uint8Array): Range | undefined {
    let [low, high] = [0, this.#ranges.length];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (Buffer.compare(this.#ranges[middle]!.key, key) <= 0) low = middle + 1;
      else high = middle;
    }
    return this.#ranges[low - 1];
  }
}

/** The same keys as a range with an end, or nothing for a range without keys. */
function withEnd(range: Range): Range[] {
  const { key, end } = range;
  if (end.length > 0) return isBeforeEnd(key, range) ? [range] : [];
  // The end of a range that has only the empty key would be `endOfKeys`. So nobody gets a right for this key alone.
  return key.length === 0 ? [] : [{ key, end: Buffer.concat([key, Uint8Array.of(0)]) }];
}

function isEndOfKeys(end: Uint8Array): boolean {
  return equalBytes(end, endOfKeys);
}

/** Whether there may be keys between the range and `key`. */
function endsBefore({ end }: Range, key: Uint8Array): boolean {
  return !isEndOfKeys(end) && Buffer.compare(end, key) < 0;
}

/** `endOfKeys` comes after all others. */
function compareEnds(a: Uint8Array, b: Uint8Array): number {
  const [aIsLast, bIsLast] = [isEndOfKeys(a), isEndOfKeys(b)];
  if (aIsLast || bIsLast) return Number(aIsLast) - Number(bIsLast);
  return Buffer.compare(a, b);
}

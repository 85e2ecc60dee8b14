import { findFirst } from "../../../lib/binarySearch.js";
import { equalBytes } from "../../../lib/bytes.js";
import {
  endOfKeys,
  isBeforeEnd,
  keyAfter,
  reservedRange,
  skipReserved,
  type Range,
} from "../../../proto/keyValue.js";

/** A set of keys, represented as a union of ranges. */
export class KeyRanges {
  /** Sorted, disjoint and non-adjacent. Every range has an explicit end. */
  readonly #ranges: readonly Range[];

  /** @param ranges may be unsorted and may overlap. */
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

  /** Returns the parts of `range` that are in the set, in key order. `range` must have an explicit end. */
  intersect({ key, end }: Range): Range[] {
    return this.#ranges
      .map((own) => ({
        key: Buffer.compare(own.key, key) > 0 ? own.key : key,
        end: compareEnds(own.end, end) < 0 ? own.end : end,
      }))
      .filter((part) => isBeforeEnd(part.key, part));
  }

  /** Finds the last range that starts at or before `key`, by binary search. */
  #lastFrom(key: Uint8Array): Range | undefined {
    const startsAfter = (at: number): boolean => Buffer.compare(this.#ranges[at]!.key, key) > 0;
    return this.#ranges[findFirst(0, this.#ranges.length, startsAfter) - 1];
  }
}

/** Returns the keys that a grant on `range` covers. A grant on the key `k` also covers the reserved key `.mprpc/k`. */
export function withReserved(range: Range): Range[] {
  return withEnd(range).flatMap(({ key, end }) => [
    ...skipReserved({ key, end }),
    {
      // In etcd's notation, all keys start at "\0".
      key: isEndOfKeys(key) ? reservedRange.key : reserve(key),
      end: isEndOfKeys(end) ? reservedRange.end : reserve(end),
    },
  ]);
}

function reserve(key: Uint8Array): Uint8Array {
  return Buffer.concat([reservedRange.key, key]);
}

/** Normalizes a range to have an explicit end. Returns [] for an empty range. */
function withEnd(range: Range): Range[] {
  const { key, end } = range;
  if (end.length > 0) return isBeforeEnd(key, range) ? [range] : [];
  // The empty key can't be granted on its own, because its range end would equal `endOfKeys`.
  return key.length === 0 ? [] : [{ key, end: keyAfter(key) }];
}

function isEndOfKeys(end: Uint8Array): boolean {
  return equalBytes(end, endOfKeys);
}

/** Whether the range ends before `key` without being adjacent to it. */
function endsBefore({ end }: Range, key: Uint8Array): boolean {
  return !isEndOfKeys(end) && Buffer.compare(end, key) < 0;
}

/** Compares range ends, treating `endOfKeys` as the greatest. */
function compareEnds(a: Uint8Array, b: Uint8Array): number {
  const [aIsLast, bIsLast] = [isEndOfKeys(a), isEndOfKeys(b)];
  if (aIsLast || bIsLast) return Number(aIsLast) - Number(bIsLast);
  return Buffer.compare(a, b);
}

export const noKeys = new KeyRanges([]);

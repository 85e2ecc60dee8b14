import { toLatin1 } from "../../lib/bytes.js";
import { isBeforeEnd, isPrefixRange, type Range } from "../../proto/keyValue.js";

interface RangeItem<Item> {
  readonly range: Range;
  readonly item: Item;
}

/**
 * Finds the items whose ranges contain a key. Single keys and prefixes use hash lookups; other ranges are scanned
 * linearly.
 */
export class RangeIndex<Item> {
  readonly #keys = new Map<string, Set<Item>>();
  /** Prefix maps, keyed by prefix length. */
  readonly #prefixes = new Map<number, Map<string, Set<Item>>>();
  #others: RangeItem<Item>[] = [];

  add(range: Range, item: Item): void {
    const { key } = range;
    if (range.end.length === 0) return addTo(this.#keys, toLatin1(key), item);
    if (!isPrefixRange(range)) return void this.#others.push({ range, item });
    let prefixes = this.#prefixes.get(key.length);
    if (prefixes === undefined) this.#prefixes.set(key.length, (prefixes = new Map()));
    addTo(prefixes, toLatin1(key), item);
  }

  remove(range: Range, item: Item): void {
    const { key } = range;
    if (range.end.length === 0) return removeFrom(this.#keys, toLatin1(key), item);
    if (!isPrefixRange(range)) {
      this.#others = this.#others.filter((other) => other.item !== item || other.range !== range);
      return;
    }
    const prefixes = this.#prefixes.get(key.length);
    if (prefixes === undefined) return;
    removeFrom(prefixes, toLatin1(key), item);
    if (prefixes.size === 0) this.#prefixes.delete(key.length);
  }

  /** Calls `found` for each range that contains the key, possibly several times for the same item. */
  find(key: Uint8Array, found: (item: Item) => void): void {
    const name = toLatin1(key);
    this.#keys.get(name)?.forEach(found);
    for (const [length, prefixes] of this.#prefixes)
      if (length <= name.length) prefixes.get(name.slice(0, length))?.forEach(found);
    for (const { range, item } of this.#others) if (contains(range, key)) found(item);
  }

  /** Whether any range contains the key. */
  includes(key: Uint8Array): boolean {
    let isFound = false;
    this.find(key, () => {
      isFound = true;
    });
    return isFound;
  }
}

export function contains(range: Range, key: Uint8Array): boolean {
  return Buffer.compare(key, range.key) >= 0 && isBeforeEnd(key, range);
}

function addTo<Item>(sets: Map<string, Set<Item>>, name: string, item: Item): void {
  const items = sets.get(name);
  if (items === undefined) sets.set(name, new Set([item]));
  else items.add(item);
}

function removeFrom<Item>(sets: Map<string, Set<Item>>, name: string, item: Item): void {
  const items = sets.get(name);
  items?.delete(item);
  if (items?.size === 0) sets.delete(name);
}

import { copyIntoLarger } from "../../lib/bytes.js";

const minCapacity = 16;

/**
 * An indexed min-heap of items by deadline. Items are small positive integers, with an optional tiebreaker.
 *
 * It is stored in typed arrays, which the garbage collector need not trace. The heap is 4-ary, so an update touches
 * half as many cache lines as in a binary heap.
 */
export class DeadlineHeap {
  #size = 0;
  #items = new Int32Array(minCapacity);
  #deadlines = new Float64Array(minCapacity);
  #orders = new Float64Array(minCapacity);
  /** Maps an item to its heap position plus 1, or 0 if absent. */
  #positions = new Int32Array(minCapacity);

  get size(): number {
    return this.#size;
  }

  /** The item with the earliest deadline, or 0 if the heap is empty. Exact ties are broken arbitrarily. */
  get first(): number {
    return this.#size === 0 ? 0 : this.#items[0]!;
  }

  /** The earliest deadline; Infinity if there is none. */
  get firstMs(): number {
    return this.#size === 0 ? Infinity : this.#deadlines[0]!;
  }

  /** The `order` of the first item. */
  get firstOrder(): number {
    return this.#size === 0 ? Infinity : this.#orders[0]!;
  }

  has(item: number): boolean {
    return item < this.#positions.length && this.#positions[item] !== 0;
  }

  /** Returns an item's deadline. The item must be in the heap. */
  deadlineMs(item: number): number {
    return this.#deadlines[this.#positions[item]! - 1]!;
  }

  /** Adds the item, or changes its deadline. Among equal deadlines, the lower `order` comes first. */
  set(item: number, deadlineMs: number, order = 0): void {
    if (!this.has(item)) return this.#add(item, deadlineMs, order);
    this.#move(this.#positions[item]! - 1, item, deadlineMs, order);
  }

  /** Changes the deadline of an item that is in the heap, and keeps its `order`. */
  reschedule(item: number, deadlineMs: number): void {
    this.set(item, deadlineMs, this.#orders[this.#positions[item]! - 1]);
  }

  /** A no-op if the item is not in the heap. */
  remove(item: number): void {
    if (!this.has(item)) return;
    const position = this.#positions[item]! - 1;
    this.#positions[item] = 0;
    const last = --this.#size;
    if (position === last) return;
    this.#move(position, this.#items[last]!, this.#deadlines[last]!, this.#orders[last]!);
  }

  /** Returns a lookup function over a copy of the current deadlines. */
  copyDeadlines(): (item: number) => number {
    const deadlines = this.#deadlines.slice(0, this.#size);
    const positions = this.#positions.slice();
    return (item) => deadlines[positions[item]! - 1]!;
  }

  #add(item: number, deadlineMs: number, order: number): void {
    if (this.#size === this.#items.length) {
      this.#items = copyIntoLarger(this.#items, new Int32Array(this.#size * 2));
      this.#deadlines = copyIntoLarger(this.#deadlines, new Float64Array(this.#size * 2));
      this.#orders = copyIntoLarger(this.#orders, new Float64Array(this.#size * 2));
    }
    if (item >= this.#positions.length) {
      const capacity = Math.max(item + 1, this.#positions.length * 2);
      this.#positions = copyIntoLarger(this.#positions, new Int32Array(capacity));
    }
    this.#siftUp(this.#size++, item, deadlineMs, order);
  }

  /** Overwrites a heap position with the item, then restores the heap order. */
  #move(position: number, item: number, deadlineMs: number, order: number): void {
    if (precedes(deadlineMs, order, this.#deadlines[position]!, this.#orders[position]!))
      this.#siftUp(position, item, deadlineMs, order);
    else this.#siftDown(position, item, deadlineMs, order);
  }

  /** Sifts the item up from the given position. */
  #siftUp(position: number, item: number, deadlineMs: number, order: number): void {
    let at = position;
    while (at > 0) {
      const parent = (at - 1) >> 2;
      const parentMs = this.#deadlines[parent]!;
      const parentOrder = this.#orders[parent]!;
      if (!precedes(deadlineMs, order, parentMs, parentOrder)) break;
      this.#store(at, this.#items[parent]!, parentMs, parentOrder);
      at = parent;
    }
    this.#store(at, item, deadlineMs, order);
  }

  /** Sifts the item down from the given position. */
  #siftDown(position: number, item: number, deadlineMs: number, order: number): void {
    let at = position;
    for (;;) {
      const child = this.#earliestChild(at);
      const childMs = this.#deadlines[child]!;
      const childOrder = this.#orders[child]!;
      if (child === 0 || !precedes(childMs, childOrder, deadlineMs, order)) break;
      this.#store(at, this.#items[child]!, childMs, childOrder);
      at = child;
    }
    this.#store(at, item, deadlineMs, order);
  }

  /** Returns 0 for a leaf. */
  #earliestChild(at: number): number {
    const first = 4 * at + 1;
    if (first >= this.#size) return 0;
    const end = Math.min(first + 4, this.#size);
    const deadlines = this.#deadlines;
    const orders = this.#orders;
    let earliest = first;
    for (let child = first + 1; child < end; child++)
      if (precedes(deadlines[child]!, orders[child]!, deadlines[earliest]!, orders[earliest]!))
        earliest = child;
    return earliest;
  }

  #store(at: number, item: number, deadlineMs: number, order: number): void {
    this.#items[at] = item;
    this.#deadlines[at] = deadlineMs;
    this.#orders[at] = order;
    this.#positions[item] = at + 1;
  }
}

/** Compares by deadline, then by order. */
function precedes(deadline: number, order: number, otherDeadline: number, otherOrder: number) {
  return deadline < otherDeadline || (deadline === otherDeadline && order < otherOrder);
}

import { enlarged } from "../../lib/bytes.js";

const minCapacity = 16;

/**
 * Items with a deadline each, the earliest first. Items are small whole numbers from 1 on. Each may have a
 * number that decides among those with the same deadline.
 *
 * A heap in typed arrays, which the garbage collector need not trace. Each entry has four children, so
 * that a change touches half as many cache lines as in a binary heap.
 */
export class DeadlineHeap {
  #size = 0;
  #items = new Int32Array(minCapacity);
  #deadlines = new Float64Array(minCapacity);
  #orders = new Float64Array(minCapacity);
  /** By item: its place in the heap plus 1, or 0. */
  #places = new Int32Array(minCapacity);

  get size(): number {
    return this.#size;
  }

  /** The item that is due first, or 0. Which of several comes first is not defined. */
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
    return item < this.#places.length && this.#places[item] !== 0;
  }

  /** The deadline of an item that is in the heap. */
  deadlineMs(item: number): number {
    return this.#deadlines[this.#places[item]! - 1]!;
  }

  /** Adds the item, or changes its deadline. Among equal deadlines, the lower `order` comes first. */
  set(item: number, deadlineMs: number, order = 0): void {
    if (!this.has(item)) return this.#add(item, deadlineMs, order);
    this.#move(this.#places[item]! - 1, item, deadlineMs, order);
  }

  /** Has no effect when the item is not there. */
  remove(item: number): void {
    if (!this.has(item)) return;
    const place = this.#places[item]! - 1;
    this.#places[item] = 0;
    const last = --this.#size;
    if (place === last) return;
    this.#move(place, this.#items[last]!, this.#deadlines[last]!, this.#orders[last]!);
  }

  clear(): void {
    this.#size = 0;
    this.#places.fill(0);
  }

  /** A copy of the deadlines, which later changes of the heap don't reach. */
  captureDeadlines(): (item: number) => number {
    const deadlines = this.#deadlines.slice(0, this.#size);
    const places = this.#places.slice();
    return (item) => deadlines[places[item]! - 1]!;
  }

  #add(item: number, deadlineMs: number, order: number): void {
    if (this.#size === this.#items.length) {
      this.#items = enlarged(this.#items, new Int32Array(this.#size * 2));
      this.#deadlines = enlarged(this.#deadlines, new Float64Array(this.#size * 2));
      this.#orders = enlarged(this.#orders, new Float64Array(this.#size * 2));
    }
    if (item >= this.#places.length) {
      const capacity = Math.max(item + 1, this.#places.length * 2);
      this.#places = enlarged(this.#places, new Int32Array(capacity));
    }
    this.#rise(this.#size++, item, deadlineMs, order);
  }

  /** Puts the item in the place of another one, and then where it belongs. */
  #move(place: number, item: number, deadlineMs: number, order: number): void {
    if (precedes(deadlineMs, order, this.#deadlines[place]!, this.#orders[place]!))
      this.#rise(place, item, deadlineMs, order);
    else this.#sink(place, item, deadlineMs, order);
  }

  /** Puts the item at `place`, or nearer to the top. */
  #rise(place: number, item: number, deadlineMs: number, order: number): void {
    let at = place;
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

  /** Puts the item at `place`, or farther from the top. */
  #sink(place: number, item: number, deadlineMs: number, order: number): void {
    let at = place;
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

  /** 0 when there are no children. */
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
    this.#places[item] = at + 1;
  }
}

/** Whether the first deadline and order come before the second ones. */
function precedes(deadline: number, order: number, otherDeadline: number, otherOrder: number) {
  return deadline < otherDeadline || (deadline === otherDeadline && order < otherOrder);
}

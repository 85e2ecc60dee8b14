/** An array-backed queue with amortized O(1) `shift`. */
export class Fifo<T> {
  #items: T[] = [];
  #first = 0;

  get length(): number {
    return this.#items.length - this.#first;
  }

  /** The oldest item. */
  get first(): T | undefined {
    return this.#items[this.#first];
  }

  push(item: T): void {
    this.#items.push(item);
  }

  shift(): T | undefined {
    if (this.length === 0) return undefined;
    const item = this.#items[this.#first++];
    // Compact once half of the array is consumed, so each item moves once on average.
    if (this.#first * 2 >= this.#items.length) {
      this.#items = this.#items.slice(this.#first);
      this.#first = 0;
    }
    return item;
  }

  /** Removes and returns the item with the highest `score`; ties go to the oldest. */
  takeMax(score: (item: T) => number): T | undefined {
    let best = this.#first;
    for (let at = best + 1; at < this.#items.length; at++)
      if (score(this.#items[at]!) > score(this.#items[best]!)) best = at;
    return this.#items.splice(best, 1)[0];
  }

  /** Keeps only the items for which `wanted` returns true. */
  filter(wanted: (item: T) => boolean): void {
    this.#items = this.#items.slice(this.#first).filter(wanted);
    this.#first = 0;
  }
}

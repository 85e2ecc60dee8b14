/** A request that waits until its log entry is applied. */
export interface Waiter<Result> {
  /** The term of the entry. No two entries have the same index and term. */
  readonly term: number;
  applied(result: Result): void;
  /** No result will come: leadership was lost, or another entry or a snapshot took the index. */
  lost(): void;
}

const minCapacity = 1024;

/**
 * The waiting requests by log index. The indexes ascend and lie close together, so a ring buffer does
 * the work of a Map at a fraction of the cost.
 */
export class WaitApplyCh<Result> {
  #slots: (Waiter<Result> | undefined)[] = emptySlots(minCapacity);
  /** No waiter has a lower index. */
  #first = 0;
  /** All waiters have a lower index. */
  #end = 0;

  add(index: number, waiter: Waiter<Result>): void {
    if (this.#first === this.#end) {
      this.#first = index;
      this.#end = index;
    }
    while (index - this.#first >= this.#slots.length) this.#grow();
    this.#slots[index & (this.#slots.length - 1)] = waiter;
    this.#end = index + 1;
  }

  /** The entry `index` of `term` was applied. */
  applied(index: number, term: number, result: Result): void {
    // Entries are applied in order. Only a snapshot skips some.
    while (this.#first < index && this.#first < this.#end) this.#takeFirst()?.lost();
    if (index !== this.#first || index >= this.#end) return;
    const waiter = this.#takeFirst();
    if (waiter?.term === term) waiter.applied(result);
    else waiter?.lost();
  }

  /** Leadership was lost. */
  loseAll(): void {
    while (this.#first < this.#end) this.#takeFirst()?.lost();
  }

  #takeFirst(): Waiter<Result> | undefined {
    const slot = this.#first & (this.#slots.length - 1);
    const waiter = this.#slots[slot];
    this.#slots[slot] = undefined;
    this.#first++;
    return waiter;
  }

  #grow(): void {
    const larger = emptySlots<Waiter<Result>>(this.#slots.length * 2);
    for (let index = this.#first; index < this.#end; index++)
      larger[index & (larger.length - 1)] = this.#slots[index & (this.#slots.length - 1)];
    this.#slots = larger;
  }
}

function emptySlots<T>(count: number): (T | undefined)[] {
  return Array.from({ length: count }, () => undefined);
}

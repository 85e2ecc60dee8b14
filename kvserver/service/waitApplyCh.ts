/** A request that is waiting for its log entry to be applied. */
export interface Waiter<Result> {
  /** The entry's term. Index and term together identify an entry. */
  readonly term: number;
  applied(result: Result): void;
  /** Called instead of `applied` if leadership was lost, or the entry was superseded by another entry or a snapshot. */
  lost(): void;
}

const minCapacity = 1024;

/** Pending requests by log index. The indexes are ascending and dense, so a ring buffer is much cheaper than a Map. */
export class WaitApplyCh<Result> {
  #slots: (Waiter<Result> | undefined)[] = emptySlots(minCapacity);
  /** Inclusive lower bound of the pending indexes. */
  #first = 0;
  /** Exclusive upper bound of the pending indexes. */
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

  /** Completes the waiter for an applied entry. */
  applied(index: number, term: number, result: Result): void {
    // Entries are applied in order, so any earlier waiters were skipped by a snapshot.
    while (this.#first < index && this.#first < this.#end) this.#takeFirst()?.lost();
    if (index !== this.#first || index >= this.#end) return;
    const waiter = this.#takeFirst();
    if (waiter?.term === term) waiter.applied(result);
    else waiter?.lost();
  }

  /** Fails all waiters after a loss of leadership. */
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

const minCapacity = 1024;

/**
 * The requests that wait for their entries to be applied, by ID. The IDs of the waiting requests are close together, so
 * a ring buffer can hold them. A Map would rehash constantly, and keep finished requests alive until a major GC.
 */
export class WaitApplyCh<Waiter extends { readonly id: number }> {
  #slots = createSlots<Waiter>(minCapacity);
  #size = 0;

  get size(): number {
    return this.#size;
  }

  get(id: number): Waiter | undefined {
    const waiter = this.#slots[id & (this.#slots.length - 1)];
    return waiter?.id === id ? waiter : undefined;
  }

  /** Returns a copy, in ascending order of ID. */
  values(): Waiter[] {
    return this.#slots.filter((waiter) => waiter !== undefined).sort((a, b) => a.id - b.id);
  }

  /** @param waiter its ID must not be in use. */
  add(waiter: Waiter): void {
    while (this.#slots[waiter.id & (this.#slots.length - 1)] !== undefined) {
      const larger = createSlots<Waiter>(2 * this.#slots.length);
      for (const each of this.#slots) if (each) larger[each.id & (larger.length - 1)] = each;
      this.#slots = larger;
    }
    this.#slots[waiter.id & (this.#slots.length - 1)] = waiter;
    this.#size++;
  }

  delete(waiter: Waiter): void {
    if (this.get(waiter.id) !== waiter) return;
    this.#slots[waiter.id & (this.#slots.length - 1)] = undefined;
    if (--this.#size === 0 && this.#slots.length > 16 * minCapacity)
      this.#slots = createSlots(minCapacity);
  }
}

function createSlots<Waiter>(count: number): (Waiter | undefined)[] {
  return Array.from({ length: count }, () => undefined);
}

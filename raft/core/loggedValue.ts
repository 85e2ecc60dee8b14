interface Logged<T> {
  /** The index of the entry that set the value. */
  readonly index: number;
  readonly value: T;
}

/**
 * A value that is set by log entries. A new value takes effect as soon as its entry is appended, and is rolled back if
 * the entry is truncated.
 */
export class LoggedValue<T> {
  /** In log order; never empty. */
  #values: Logged<T>[];

  constructor(index: number, value: T) {
    this.#values = [{ index, value }];
  }

  /** The value as of the last entry, which may be uncommitted. */
  get newest(): Logged<T> {
    return this.#values.at(-1)!;
  }

  /** Returns the value as of `index`, which must not have been compacted. */
  at(index: number): T {
    const { newest } = this;
    if (newest.index <= index) return newest.value;
    return (this.#values.findLast((each) => each.index <= index) ?? this.#values[0]!).value;
  }

  set(index: number, value: T): void {
    this.#values.push({ index, value });
  }

  /** Called when the log is truncated starting at index `from`. */
  truncate(from: number): void {
    const [first, ...later] = this.#values;
    this.#values = [first!, ...later.filter(({ index }) => index < from)];
  }

  /** Called when the log is compacted up to and including index `through`. */
  compact(through: number): void {
    const first = this.#values.findLastIndex(({ index }) => index <= through);
    if (first > 0) this.#values.splice(0, first);
  }

  /** Called when a snapshot replaces the log. */
  restore(index: number, value: T): void {
    this.#values = [{ index, value }];
  }
}

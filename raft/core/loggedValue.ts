interface Logged<T> {
  /** The index of the entry that has set the value. */
  readonly index: number;
  readonly value: T;
}

/**
 * A value that entries of the log set. It changes as soon as such an entry is in the log, and back when the
 * entry is removed.
 */
export class LoggedValue<T> {
  /** In the order of the log, and never empty. */
  #values: Logged<T>[];

  constructor(index: number, value: T) {
    this.#values = [{ index, value }];
  }

  /** The value after the last entry, which may not be committed. */
  get newest(): Logged<T> {
    return this.#values.at(-1)!;
  }

  /** The value after the entry at `index`, which must not be compacted. */
  at(index: number): T {
    const { newest } = this;
    if (newest.index <= index) return newest.value;
    return (this.#values.findLast((each) => each.index <= index) ?? this.#values[0]!).value;
  }

  set(index: number, value: T): void {
    this.#values.push({ index, value });
  }

  /** The entries from `from` on were removed. */
  truncate(from: number): void {
    const [first, ...later] = this.#values;
    this.#values = [first!, ...later.filter(({ index }) => index < from)];
  }

  /** The entries up to `through` were compacted. */
  compact(through: number): void {
    const first = this.#values.findLastIndex(({ index }) => index <= through);
    if (first > 0) this.#values.splice(0, first);
  }

  /** A snapshot replaces the log. */
  restore(index: number, value: T): void {
    this.#values = [{ index, value }];
  }
}

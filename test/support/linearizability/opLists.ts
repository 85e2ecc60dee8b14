/**
 * Doubly linked lists of the numbers 0 to `size - 1`, each number in at most one list. A removed
 * number keeps its links, so that removals undone in reverse order cost O(1) each (Knuth's dancing
 * links).
 */
export class OpLists {
  readonly #size: number;
  readonly #nexts: Int32Array;
  readonly #previouses: Int32Array;

  constructor(size: number, lists: number) {
    this.#size = size;
    // List k is a ring through the sentinel `size + k`; an unlisted number links to itself.
    this.#nexts = Int32Array.from({ length: size + lists }, (_, at) => at);
    this.#previouses = this.#nexts.slice();
  }

  /** Appends `op`, which must not be in a list. */
  push(list: number, op: number): void {
    const end = this.#size + list;
    const last = this.#previouses[end]!;
    this.#nexts[last] = op;
    this.#previouses[op] = last;
    this.#nexts[op] = end;
    this.#previouses[end] = op;
  }

  /** Returns the head of `list`, or -1. */
  first(list: number): number {
    return this.#orNone(this.#nexts[this.#size + list]!);
  }

  /** Returns the successor of `op` in its list, or -1. */
  next(op: number): number {
    return this.#orNone(this.#nexts[op]!);
  }

  remove(op: number): void {
    const next = this.#nexts[op]!;
    const previous = this.#previouses[op]!;
    this.#nexts[previous] = next;
    this.#previouses[next] = previous;
  }

  /** Undoes the most recent outstanding `remove`. */
  restore(op: number): void {
    this.#nexts[this.#previouses[op]!] = op;
    this.#previouses[this.#nexts[op]!] = op;
  }

  #orNone(at: number): number {
    return at < this.#size ? at : -1;
  }
}

/** The live keys, as an ordered list of node IDs. Node 0 marks the end. */
export interface OrderedKeys {
  /** A modification counter, incremented whenever a key is inserted or deleted. */
  readonly modCount: number;
  /** Returns the first node whose key is >= `key`. */
  lowerBound(key: Uint8Array): number;
  next(node: number): number;
  /** Returns a batch of nodes that immediately precede `node`, in key order. Used for reverse iteration. */
  before(node: number): number[];
  /** Returns the block of the key's latest version. */
  newest(node: number): number;
}

/** Iterates over a key range in either direction, tolerating inserts and deletes between steps. */
export class KeyWalk {
  readonly #keys: OrderedKeys;
  readonly #reverse: boolean;
  /** The cached nodes are valid only while `OrderedKeys.modCount` equals this value. */
  #modCount = -1;
  /** The remaining range is [`#begin`, `#end`). */
  #begin = 0;
  #end = 0;
  /** For reverse iteration: the buffered nodes that precede `#end`. */
  #nodes: number[] = [];

  constructor(keys: OrderedKeys, reverse: boolean) {
    this.#keys = keys;
    this.#reverse = reverse;
  }

  /** True if keys were inserted or deleted, in which case `restart` must be called before `peek`. */
  get isStale(): boolean {
    return this.#modCount !== this.#keys.modCount;
  }

  /** Repositions the iterator on the range [`from`, `end`). */
  restart(from: Uint8Array, end: Uint8Array | null): void {
    this.#modCount = this.#keys.modCount;
    this.#begin = this.#keys.lowerBound(from);
    this.#end = end === null ? 0 : this.#keys.lowerBound(end);
    this.#nodes = [];
  }

  /** Returns the next node, or 0 at the end of the range. */
  peek(): number {
    if (this.#begin === this.#end) return 0;
    if (!this.#reverse) return this.#begin;
    if (this.#nodes.length === 0) this.#nodes = this.#keys.before(this.#end);
    return this.#nodes.at(-1)!;
  }

  /** Advances past the node returned by `peek`. */
  advance(): void {
    if (this.#reverse) this.#end = this.#nodes.pop()!;
    else this.#begin = this.#keys.next(this.#begin);
  }
}

/** Returns the immediate successor of `key`: the same key with a zero byte appended. */
export function justAfter(key: Uint8Array): Uint8Array {
  const after = new Uint8Array(key.length + 1);
  after.set(key);
  return after;
}

/**
 * The exact set of configurations that a search has visited (Lowe, "Testing for linearizability", 2017). A
 * configuration consists of the search position, the state, and two sets of linearized operations: `required` ones that
 * have not returned yet, and `optional` ones that need not have happened at all. A configuration subsumes any other
 * that differs only by having consumed more optional operations, so the cache reports those as visited too.
 */
export class ConfigCache {
  readonly #requiredWords: number;
  readonly #entryWords: number;
  /** Entry layout: next entry in the bucket, hash, position, state, required set, optional set. */
  #pool: Int32Array;
  #count = 0;
  #buckets = new Int32Array(64).fill(-1);

  constructor(requiredWords: number, optionalWords: number) {
    this.#requiredWords = requiredWords;
    this.#entryWords = 4 + requiredWords + optionalWords;
    this.#pool = new Int32Array(64 * this.#entryWords);
  }

  get memoryBytes(): number {
    return (this.#pool.length + this.#buckets.length) * 4;
  }

  /** Stores the configuration and returns true, or returns false if a visited one subsumes it. */
  add(position: number, state: number, required: Int32Array, optional: Int32Array): boolean {
    const hash = this.#hash(position, state, required);
    const bucket = hash & (this.#buckets.length - 1);
    for (let at = this.#buckets[bucket]!; at >= 0; at = this.#pool[at * this.#entryWords]!) {
      const entry = at * this.#entryWords;
      if (this.#pool[entry + 1] !== hash) continue;
      if (this.#pool[entry + 2] !== position || this.#pool[entry + 3] !== state) continue;
      if (this.#covers(entry + 4, required, optional)) return false;
    }
    this.#insert(hash, position, state, required, optional);
    return true;
  }

  #covers(entry: number, required: Int32Array, optional: Int32Array): boolean {
    for (let i = 0; i < required.length; i++) {
      if (this.#pool[entry + i] !== required[i]) return false;
    }
    const start = entry + this.#requiredWords;
    for (let i = 0; i < optional.length; i++) {
      if (this.#pool[start + i]! & ~optional[i]!) return false;
    }
    return true;
  }

  #insert(
    hash: number,
    position: number,
    state: number,
    required: Int32Array,
    optional: Int32Array,
  ): void {
    if ((this.#count + 1) * this.#entryWords > this.#pool.length) this.#grow();
    const entry = this.#count * this.#entryWords;
    this.#pool[entry + 1] = hash;
    this.#pool[entry + 2] = position;
    this.#pool[entry + 3] = state;
    this.#pool.set(required, entry + 4);
    this.#pool.set(optional, entry + 4 + this.#requiredWords);
    this.#link(this.#count++);
  }

  #link(index: number): void {
    const entry = index * this.#entryWords;
    const bucket = this.#pool[entry + 1]! & (this.#buckets.length - 1);
    this.#pool[entry] = this.#buckets[bucket]!;
    this.#buckets[bucket] = index;
  }

  #grow(): void {
    const pool = new Int32Array(this.#pool.length * 2);
    pool.set(this.#pool);
    this.#pool = pool;
    this.#buckets = new Int32Array(this.#buckets.length * 2).fill(-1);
    for (let index = 0; index < this.#count; index++) this.#link(index);
  }

  #hash(position: number, state: number, required: Int32Array): number {
    let hash = Math.imul(position, 0x85ebca6b) ^ Math.imul(state + 1, 0xc2b2ae35);
    for (const word of required) hash = Math.imul(hash ^ word ^ (hash >>> 15), 0x27d4eb2f);
    return hash ^ (hash >>> 13);
  }
}

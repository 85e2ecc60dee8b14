import { copyIntoLarger } from "../../lib/bytes.js";
import { ByteHash } from "../mvcc/byteHash.js";
import { HashIndex } from "../mvcc/hashIndex.js";

/** Maximum length of a client-chosen lease ID. */
export const maxLeaseIdBytes = 16;

export interface SharedLease {
  readonly id: Uint8Array;
  /** The name of the user who granted the lease, or empty. */
  readonly owner: string;
  readonly ttlMs: number;
}

const minCapacity = 16;
/** Number of removed leases whose rows are retained, so that old versions of their keys can still report the ID. */
const maxEnded = 4096;

/**
 * Column-oriented storage for client-granted leases and their keys. A lease is identified by its row in the typed
 * arrays. Row 0 is the sentinel of a circular list in grant order.
 *
 * Puts look up leases, and the storage quota allows tens of millions of them. That many ordinary objects would exhaust the
 * JavaScript heap, whose limit does not apply to typed arrays.
 */
export class SharedLeases {
  #size = 0;
  #rows = 1;
  /** FIFO free list of the rows of removed leases, linked through `#newer`. */
  readonly #ended = { first: 0, last: 0, count: 0 };
  readonly #index = new HashIndex();
  readonly #hasher = new ByteHash();
  #ids = new Uint8Array(minCapacity * maxLeaseIdBytes);
  #idLengths = new Uint8Array(minCapacity);
  #owners = [""];
  #ttls = new Float64Array(minCapacity);
  /** The store's revision before the lease was granted. */
  #since = new Float64Array(minCapacity);
  #older = new Int32Array(minCapacity);
  #newer = new Int32Array(minCapacity);
  /** The skip list node of a lease's only key. 0 if it has no keys, or several (see `#keySets`). */
  #onlyKeys = new Int32Array(minCapacity);
  readonly #keySets = new Map<number, Set<number>>();

  get size(): number {
    return this.#size;
  }

  /** Returns the lease's row, or 0 if it does not exist. */
  find(id: Uint8Array): number {
    let lease = this.#index.first(this.#hasher.hash(id));
    while (lease !== 0 && !this.#hasId(lease, id)) lease = this.#index.next();
    return lease;
  }

  /** Adds a lease, whose ID must be unused. @param since the store's current revision. */
  add({ id, owner, ttlMs }: SharedLease, since: number): number {
    const lease = this.#ended.count > maxEnded ? this.#takeEnded() : this.#rows++;
    if (lease === this.#ttls.length) this.#grow();
    this.#ids.set(id, lease * maxLeaseIdBytes);
    this.#idLengths[lease] = id.length;
    this.#owners[lease] = owner;
    this.#ttls[lease] = ttlMs;
    this.#since[lease] = since;
    const newest = this.#older[0]!;
    this.#newer[newest] = lease;
    this.#older[lease] = newest;
    this.#newer[lease] = 0;
    this.#older[0] = lease;
    this.#index.add(this.#hasher.hash(id), lease);
    this.#size++;
    return lease;
  }

  /** Removes a lease that has no keys. */
  remove(lease: number): void {
    this.#index.remove(this.#hasher.hash(this.id(lease)), lease);
    const older = this.#older[lease]!;
    const newer = this.#newer[lease]!;
    this.#newer[older] = newer;
    this.#older[newer] = older;
    this.#addEnded(lease);
    this.#size--;
  }

  /** Returns the lease ID as a view that is valid until the next change. */
  id(lease: number): Uint8Array {
    const start = lease * maxLeaseIdBytes;
    return this.#ids.subarray(start, start + this.#idLengths[lease]!);
  }

  /** Returns true if the row's current lease existed at `revision`, that is, the row has not been reused since. */
  existedAt(lease: number, revision: number): boolean {
    return revision > this.#since[lease]!;
  }

  owner(lease: number): string {
    return this.#owners[lease]!;
  }

  ttlMs(lease: number): number {
    return this.#ttls[lease]!;
  }

  attach(lease: number, node: number): void {
    const keys = this.#keySets.get(lease);
    const only = this.#onlyKeys[lease]!;
    if (keys !== undefined) keys.add(node);
    else if (only === 0) this.#onlyKeys[lease] = node;
    else {
      this.#keySets.set(lease, new Set([only, node]));
      this.#onlyKeys[lease] = 0;
    }
  }

  detach(lease: number, node: number): void {
    const keys = this.#keySets.get(lease);
    if (keys === undefined) this.#onlyKeys[lease] = 0;
    else if (keys.delete(node) && keys.size === 0) this.#keySets.delete(lease);
  }

  keyCount(lease: number): number {
    return this.#keySets.get(lease)?.size ?? (this.#onlyKeys[lease] === 0 ? 0 : 1);
  }

  /** Returns the skip list nodes of the lease's keys. */
  keys(lease: number): Iterable<number> {
    const only = this.#onlyKeys[lease]!;
    return only === 0 ? (this.#keySets.get(lease) ?? []) : [only];
  }

  /** Yields the leases in grant order. */
  *inOrder(): Generator<number, void, undefined> {
    for (let lease = this.#newer[0]!; lease !== 0; lease = this.#newer[lease]!) yield lease;
  }

  /** Maps each lease to its 1-based position in grant order. */
  positions(): Int32Array {
    const positions = new Int32Array(this.#rows);
    let position = 0;
    for (const lease of this.inOrder()) positions[lease] = ++position;
    return positions;
  }

  /** Returns a read-only copy, without the keys. */
  copy(): SharedLeases {
    const copy = new SharedLeases();
    const rows = this.#rows;
    copy.#size = this.#size;
    copy.#rows = rows;
    copy.#ids = this.#ids.slice(0, rows * maxLeaseIdBytes);
    copy.#idLengths = this.#idLengths.slice(0, rows);
    copy.#owners = this.#owners.slice();
    copy.#ttls = this.#ttls.slice(0, rows);
    copy.#newer = this.#newer.slice(0, rows);
    return copy;
  }

  #addEnded(lease: number): void {
    const { last, count } = this.#ended;
    if (count === 0) this.#ended.first = lease;
    else this.#newer[last] = lease;
    this.#ended.last = lease;
    this.#ended.count++;
  }

  #takeEnded(): number {
    const lease = this.#ended.first;
    this.#ended.first = this.#newer[lease]!;
    this.#ended.count--;
    return lease;
  }

  #hasId(lease: number, id: Uint8Array): boolean {
    if (this.#idLengths[lease] !== id.length) return false;
    const start = lease * maxLeaseIdBytes;
    for (let i = 0; i < id.length; i++) if (this.#ids[start + i] !== id[i]) return false;
    return true;
  }

  #grow(): void {
    const rows = this.#ttls.length * 2;
    this.#ids = copyIntoLarger(this.#ids, new Uint8Array(rows * maxLeaseIdBytes));
    this.#idLengths = copyIntoLarger(this.#idLengths, new Uint8Array(rows));
    this.#ttls = copyIntoLarger(this.#ttls, new Float64Array(rows));
    this.#since = copyIntoLarger(this.#since, new Float64Array(rows));
    this.#older = copyIntoLarger(this.#older, new Int32Array(rows));
    this.#newer = copyIntoLarger(this.#newer, new Int32Array(rows));
    this.#onlyKeys = copyIntoLarger(this.#onlyKeys, new Int32Array(rows));
  }
}

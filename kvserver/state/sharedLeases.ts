import { enlarged } from "../../lib/bytes.js";
import { ByteHash } from "../store/byteHash.js";
import { HashIndex } from "../store/hashIndex.js";

/** Bytes of a lease's id, which the client chooses. */
export const maxLeaseIdBytes = 16;

export interface SharedLease {
  readonly id: Uint8Array;
  readonly ttlMs: number;
  /** By the log: the time of the grant, plus `ttlMs`. */
  readonly deadlineMs: number;
}

const minCapacity = 16;
/** So many of the last leases that have ended are still known, for older versions of their keys. */
const maxEnded = 4096;

/**
 * The leases that clients have granted, each with its keys. A lease is a row of columns in typed arrays,
 * and its number is that of the row; row 0 is the head of a ring that keeps the order of the grants.
 */
export class SharedLeases {
  #size = 0;
  #rows = 1;
  /** The rows of leases that have ended, the oldest first: each names the next one in `#newer`. */
  readonly #ended = { first: 0, last: 0, count: 0 };
  readonly #index = new HashIndex();
  readonly #hasher = new ByteHash();
  #ids = new Uint8Array(minCapacity * maxLeaseIdBytes);
  #idLengths = new Uint8Array(minCapacity);
  #ttls = new Float64Array(minCapacity);
  /** The store's revision before the lease was granted. */
  #since = new Float64Array(minCapacity);
  #deadlines = new Float64Array(minCapacity);
  #older = new Int32Array(minCapacity);
  #newer = new Int32Array(minCapacity);
  /** The store's node of the only key. 0: there is none, or there are several, in `#keySets`. */
  #onlyKeys = new Int32Array(minCapacity);
  readonly #keySets = new Map<number, Set<number>>();

  get size(): number {
    return this.#size;
  }

  /** 0 when there is no such lease. */
  find(id: Uint8Array): number {
    let lease = this.#index.first(this.#hasher.hash(id));
    while (lease !== 0 && !this.#hasId(lease, id)) lease = this.#index.next();
    return lease;
  }

  /** Adds a lease, whose id must be new. @param since the store's revision. */
  add({ id, ttlMs, deadlineMs }: SharedLease, since: number): number {
    const lease = this.#ended.count > maxEnded ? this.#takeEnded() : this.#rows++;
    if (lease === this.#ttls.length) this.#grow();
    this.#ids.set(id, lease * maxLeaseIdBytes);
    this.#idLengths[lease] = id.length;
    this.#ttls[lease] = ttlMs;
    this.#since[lease] = since;
    this.#deadlines[lease] = deadlineMs;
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

  /** A view that is valid until the next change. */
  id(lease: number): Uint8Array {
    const start = lease * maxLeaseIdBytes;
    return this.#ids.subarray(start, start + this.#idLengths[lease]!);
  }

  /** Whether the row belonged to this lease at the revision `revision`, and not to an earlier one. */
  was(lease: number, revision: number): boolean {
    return revision > this.#since[lease]!;
  }

  ttlMs(lease: number): number {
    return this.#ttls[lease]!;
  }

  deadlineMs(lease: number): number {
    return this.#deadlines[lease]!;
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

  /** The store's nodes of the lease's keys. */
  keys(lease: number): number[] {
    const only = this.#onlyKeys[lease]!;
    return only === 0 ? [...(this.#keySets.get(lease) ?? [])] : [only];
  }

  /** The leases in the order in which they were granted. */
  *inOrder(): Generator<number, void, undefined> {
    for (let lease = this.#newer[0]!; lease !== 0; lease = this.#newer[lease]!) yield lease;
  }

  *records(): Generator<SharedLease, void, undefined> {
    for (const lease of this.inOrder())
      yield { id: this.id(lease), ttlMs: this.ttlMs(lease), deadlineMs: this.deadlineMs(lease) };
  }

  /** By lease: its place among `inOrder`, from 1 on. */
  places(): Int32Array {
    const places = new Int32Array(this.#rows);
    let place = 0;
    for (const lease of this.inOrder()) places[lease] = ++place;
    return places;
  }

  /** A copy to be read only, without the keys. */
  copy(): SharedLeases {
    const copy = new SharedLeases();
    const rows = this.#rows;
    copy.#size = this.#size;
    copy.#rows = rows;
    copy.#ids = this.#ids.slice(0, rows * maxLeaseIdBytes);
    copy.#idLengths = this.#idLengths.slice(0, rows);
    copy.#ttls = this.#ttls.slice(0, rows);
    copy.#deadlines = this.#deadlines.slice(0, rows);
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
    this.#ids = enlarged(this.#ids, new Uint8Array(rows * maxLeaseIdBytes));
    this.#idLengths = enlarged(this.#idLengths, new Uint8Array(rows));
    this.#ttls = enlarged(this.#ttls, new Float64Array(rows));
    this.#since = enlarged(this.#since, new Float64Array(rows));
    this.#deadlines = enlarged(this.#deadlines, new Float64Array(rows));
    this.#older = enlarged(this.#older, new Int32Array(rows));
    this.#newer = enlarged(this.#newer, new Int32Array(rows));
    this.#onlyKeys = enlarged(this.#onlyKeys, new Int32Array(rows));
  }
}

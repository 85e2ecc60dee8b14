import type { Caller } from "../kv/target.js";

/** What a swap has found. */
export interface Swapped {
  readonly ok: boolean;
  /** The revision that last changed the key. */
  readonly revision: number;
}

/** The keys from the first up to, but not including, the second. */
export type KeyRange = readonly [from: string, to: string];

/** A client of a store that has revisions, ranges, leases and locks. */
export interface DataClient extends Caller {
  /** Sets `key` if `revision` is still its newest; 0: if there is no such key. */
  swap(key: string, value: Uint8Array, revision: number): Promise<Swapped>;
  delete(key: string): Promise<unknown>;
  /** Adds 1 to the number in `key`. Null: the store can't. */
  readonly add: ((key: string) => Promise<unknown>) | null;
  /** Replaces the value of `key`, which depends on the present one. Null: the store's client has nothing for this. */
  readonly update: ((key: string, value: Uint8Array) => Promise<unknown>) | null;
  /** Reads all entries of a range, and returns how many there are. */
  list(range: KeyRange): Promise<number>;
  count(range: KeyRange): Promise<number>;
  isEmpty(range: KeyRange): Promise<boolean>;
  /** Creates a lease and a key that belongs to it. Returns the lease. */
  putWithLease(key: string, value: Uint8Array, ttlMs: number): Promise<Lease>;
  /** Sets keys with a time to live of their own, in one transaction. Null: the store can't. */
  readonly putFor:
    ((keys: readonly string[], value: Uint8Array, ttlMs: number) => Promise<unknown>) | null;
  /** Renews leases as the store's own client does: this project's with one call for all of them. */
  keepAlive(leases: readonly Lease[]): Promise<unknown>;
  /** Gets the lock `name` and releases it. Calls at the same time wait for each other. */
  lockAndUnlock(name: string): Promise<unknown>;
  close(): Promise<void>;
}

/** As the store names it. */
export type Lease = Uint8Array | number;

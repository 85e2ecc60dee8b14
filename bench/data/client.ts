import type { Caller } from "../kv/target.js";

/** Result of a compare-and-swap. */
export interface SwapResult {
  readonly ok: boolean;
  /** The revision that last changed the key. */
  readonly revision: number;
}

/** A half-open key range. */
export type KeyRange = readonly [from: string, to: string];

/** Common client interface for stores with revisions, ranges, leases and locks. */
export interface DataClient extends Caller {
  /** Sets `key` if its mod revision equals `revision`; 0 requires that the key does not exist. */
  swap(key: string, value: Uint8Array, revision: number): Promise<SwapResult>;
  delete(key: string): Promise<unknown>;
  /** Increments the number in `key`. Null if the store does not support this. */
  readonly add: ((key: string) => Promise<unknown>) | null;
  /** Performs a read-modify-write of `key`. Null if the store's client does not support this. */
  readonly update: ((key: string, value: Uint8Array) => Promise<unknown>) | null;
  /** Reads all entries of a range and returns their count. */
  list(range: KeyRange): Promise<number>;
  count(range: KeyRange): Promise<number>;
  isEmpty(range: KeyRange): Promise<boolean>;
  /** Grants a lease, attaches a new key to it, and returns the lease. */
  putWithLease(key: string, value: Uint8Array, ttlMs: number): Promise<Lease>;
  /** Sets keys with a per-key TTL in one transaction. Null if the store does not support this. */
  readonly putFor:
    ((keys: readonly string[], value: Uint8Array, ttlMs: number) => Promise<unknown>) | null;
  /** Renews leases as the store's native client does. The Clerk batches them into one call. */
  keepAlive(leases: readonly Lease[]): Promise<unknown>;
  /** Acquires and releases the lock `name`. Concurrent calls contend for it. */
  lockAndUnlock(name: string): Promise<unknown>;
  close(): Promise<void>;
}

/** A store-specific lease ID. */
export type Lease = Uint8Array | number;

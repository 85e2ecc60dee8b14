import { replicated } from "../../proto/limits.js";
import { copyBytes } from "../store/freshBytes.js";
import type { LeaseListener, Version, VersionedStore } from "../store/versionedStore.js";
import { compareBytes, enlarged, noBytes } from "../../lib/bytes.js";
import { DeadlineHeap } from "./deadlineHeap.js";
import { SharedLeases, type SharedLease } from "./sharedLeases.js";

export type { SharedLease };

/** What the end of a lease needs of the store. */
export type LeasedKeys = Pick<VersionedStore, "keyOfNode" | "delete">;

/** Is told of shared leases. The leader uses it: see `LeaseExpiry`. */
export interface SharedLeaseObserver {
  granted(lease: number): void;
  ended(lease: number): void;
}

/** The leases at one moment, for a snapshot. They may change while the capture is read. */
export interface LeasesCapture {
  readonly sharedCount: number;
  /** In the order in which they were granted. */
  readonly shared: Iterable<SharedLease>;
  /**
   * What the record of a key with this lease holds: the deadline of a private lease, or minus the place
   * of a shared lease in `shared`, from 1 on. 0 for no lease.
   */
  referenceTo(lease: number): number;
}

const minCapacity = 16;

/**
 * The leases of the replicated state. A key has one lease or none, and is deleted when its lease ends.
 *
 * - A **private lease** is made by a Put with a time to live, and belongs to this one key. It disappears
 *   when the key is deleted or gets another lease.
 * - A **shared lease** was granted by a client, under an id that the client chose.
 *
 * The store keeps the number of each key's lease, which is even for a private lease. The numbers differ
 * between replicas, and nothing that clients see depends on them.
 *
 * All times are those of the log. Renewals are not known here: only the leader knows them.
 */
export class Leases implements LeaseListener {
  observer: SharedLeaseObserver | null = null;
  readonly #maxExpiredKeysPerEntry: number;
  readonly #shared = new SharedLeases();
  /** Deadlines of the private leases, which are rows of `#nodes`. */
  readonly #deadlines = new DeadlineHeap();
  /** By private lease: the store's node of its key. */
  #nodes = new Int32Array(minCapacity);
  #rows = 1;
  readonly #rowsFree: number[] = [];

  constructor(maxExpiredKeysPerEntry: number = replicated.maxExpiredKeysPerEntry) {
    this.#maxExpiredKeysPerEntry = maxExpiredKeysPerEntry;
  }

  get sharedCount(): number {
    return this.#shared.size;
  }

  get privateCount(): number {
    return this.#deadlines.size;
  }

  /** The earliest deadline of a private lease, or Infinity. */
  get nextPrivateMs(): number {
    return this.#deadlines.firstMs;
  }

  /** The number of the shared lease `id`, or 0. */
  find(id: Uint8Array): number {
    const row = this.#shared.find(id);
    return row === 0 ? 0 : numberOfShared(row);
  }

  /** The id of a shared lease; empty for a private one. A view that is valid until the next change. */
  idOf(lease: number): Uint8Array {
    return isSharedLease(lease) ? this.#shared.id(lease >> 1) : noBytes;
  }

  /**
   * As `idOf`, for the lease of any version of a key. Empty also when the lease has ended so long ago that
   * nobody knows it any more.
   */
  idIn({ lease, modRevision }: Pick<Version, "lease" | "modRevision">): Uint8Array {
    return isSharedLease(lease) && this.#shared.was(lease >> 1, modRevision)
      ? this.idOf(lease)
      : noBytes;
  }

  /** When a private lease ends, and from when on a shared lease may end. */
  deadlineMs(lease: number): number {
    return isSharedLease(lease)
      ? this.#shared.deadlineMs(lease >> 1)
      : this.#deadlines.deadlineMs(lease >> 1);
  }

  /** The time to live of a shared lease. */
  ttlMs(lease: number): number {
    return this.#shared.ttlMs(lease >> 1);
  }

  /** How many keys a shared lease has. */
  keyCount(lease: number): number {
    return this.#shared.keyCount(lease >> 1);
  }

  /** The keys of a shared lease, in no order. Views that are valid until the next change. */
  *keysOf(
    lease: number,
    store: Pick<VersionedStore, "keyOfNode">,
  ): Generator<Uint8Array, void, undefined> {
    for (const node of this.#shared.keys(lease >> 1)) yield store.keyOfNode(node);
  }

  /** All shared leases, in the order in which they were granted. */
  *allShared(): Generator<number, void, undefined> {
    for (const row of this.#shared.inOrder()) yield numberOfShared(row);
  }

  /**
   * Creates the shared lease `id`, which must not exist yet, and returns its number.
   * @param timeMs the log's time after the current entry: `KvStateMachine.logTimeMs`.
   * @param revision the store's.
   */
  grant(id: Uint8Array, ttlMs: number, timeMs: number, revision = 0): number {
    return this.#addShared({ id, ttlMs, deadlineMs: deadlineAfter(timeMs, ttlMs) }, revision);
  }

  /** Creates a private lease. The next call must be the store's `put` that gets the returned number. */
  createPrivate(ttlMs: number, timeMs: number): number {
    return this.#addPrivate(deadlineAfter(timeMs, ttlMs));
  }

  /** Ends a shared lease, and deletes its keys. */
  end(lease: number, store: LeasedKeys): void {
    deleteInOrder(this.#shared.keys(lease >> 1), store);
    this.#shared.remove(lease >> 1);
    this.observer?.ended(lease);
  }

  /**
   * Carries out an Expire entry: ends the named shared leases whose deadline has passed, then the private
   * leases whose deadline has passed, the earliest first, and those of the oldest keys first. There may be too
   * many of these for one entry. The next one ends the others.
   * @param ids of shared leases. One that does not exist is ignored.
   */
  expire(ids: Iterable<Uint8Array>, timeMs: number, store: LeasedKeys): void {
    for (const id of ids) {
      const lease = this.find(id);
      if (lease !== 0 && this.deadlineMs(lease) <= timeMs) this.end(lease, store);
    }
    let count = 0;
    while (this.#deadlines.firstMs <= timeMs && count < this.#maxExpiredKeysPerEntry) {
      const nodes = this.#takeFirst();
      deleteInOrder(nodes, store);
      count += nodes.length;
    }
  }

  // --- called by the store

  attached(lease: number, node: number, createRevision: number): void {
    if (isSharedLease(lease)) return this.#shared.attach(lease >> 1, node);
    this.#nodes[lease >> 1] = node;
    // The same order on all replicas.
    this.#deadlines.set(lease >> 1, this.deadlineMs(lease), createRevision);
  }

  detached(lease: number, node: number): void {
    if (isSharedLease(lease)) return this.#shared.detach(lease >> 1, node);
    this.#deadlines.remove(lease >> 1);
    this.#rowsFree.push(lease >> 1);
  }

  // --- snapshots

  capture(): LeasesCapture {
    const shared = this.#shared.copy();
    const places = shared.places();
    const deadlineMs = this.#deadlines.captureDeadlines();
    return {
      sharedCount: shared.size,
      shared: shared.records(),
      referenceTo(lease) {
        if (lease === 0) return 0;
        return isSharedLease(lease) ? -places[lease >> 1]! : deadlineMs(lease >> 1);
      },
    };
  }

  /** Adds the next shared lease of a snapshot. All come before the first key. False: it exists already. */
  restoreShared(record: SharedLease): boolean {
    if (this.#shared.find(record.id) !== 0) return false;
    this.#addShared(record, 0);
    return true;
  }

  /**
   * The lease for the next key of a snapshot, by what `referenceTo` gave for it. -1 when the snapshot has
   * no such lease. The next call must be the store's `put` that gets the returned number.
   */
  restoreReference(reference: number): number {
    if (reference === 0) return 0;
    if (reference > 0) return this.#addPrivate(reference);
    // The shared leases of a snapshot get the rows from 1 on.
    return -reference <= this.#shared.size ? numberOfShared(-reference) : -1;
  }

  #addShared(record: SharedLease, since: number): number {
    const lease = numberOfShared(this.#shared.add(record, since));
    this.observer?.granted(lease);
    return lease;
  }

  #addPrivate(deadlineMs: number): number {
    const row = this.#rowsFree.pop() ?? this.#rows++;
    if (row === this.#nodes.length)
      this.#nodes = enlarged(this.#nodes, new Int32Array(this.#nodes.length * 2));
    this.#deadlines.set(row, deadlineMs);
    return row << 1;
  }

  /**
   * Takes the private leases that end next, and returns the nodes of their keys: several if one write has
   * created these keys, and they are due in the same millisecond.
   */
  #takeFirst(): number[] {
    const { firstMs: deadlineMs, firstOrder: order } = this.#deadlines;
    const nodes: number[] = [];
    while (this.#deadlines.firstMs === deadlineMs && this.#deadlines.firstOrder === order) {
      const row = this.#deadlines.first;
      this.#deadlines.remove(row);
      nodes.push(this.#nodes[row]!);
    }
    return nodes;
  }
}

/** In the order of the keys, so that the changes of a revision have the same order on all replicas. */
function deleteInOrder(nodes: readonly number[], store: LeasedKeys): void {
  if (nodes.length === 1) return void store.delete(copyBytes(store.keyOfNode(nodes[0]!)));
  const keys = nodes.map((node) => copyBytes(store.keyOfNode(node)));
  for (const key of keys.sort(compareBytes)) store.delete(key);
}

/** Stays a safe integer with any time to live. */
function deadlineAfter(timeMs: number, ttlMs: number): number {
  return Math.min(timeMs + ttlMs, Number.MAX_SAFE_INTEGER);
}

/** Otherwise it is a private one. */
export function isSharedLease(lease: number): boolean {
  return (lease & 1) === 1;
}

function numberOfShared(row: number): number {
  return (row << 1) | 1;
}

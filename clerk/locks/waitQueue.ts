/**
 * The FIFO queue behind all locks, semaphores and elections: the Clerk's, and those of etcd's Lock and Election
 * services. The key layout is etcd's, so `etcdctl lock` and `etcdctl elect` can share a queue with them:
 *
 *     <name>/<lease ID in hex>     one key per client, attached to that lease
 *
 * The `permits` keys with the lowest create revisions are the holders. A holder remains one until its key is deleted,
 * because create revisions only increase.
 */

import { equalBytes, noBytes, toLatin1 } from "../../lib/bytes.js";
import {
  OperationKind,
  prefixRange,
  SortBy,
  type KvEntry,
  type KvOperation,
  type Range,
  type RangeRead,
  type WatchEvent,
} from "../../proto/keyValue.js";
import type { Init } from "../../proto/keyValueCodecs.js";

/** The result of a read. */
export interface QueueEntries {
  readonly revision: number;
  readonly entries: readonly KvEntry[];
}

/** What a queue needs from the store. All methods fail when the caller cancels. */
export interface QueueStore {
  /** Reads at `revision`, or 0 for the latest. Resolves to null if a past revision is no longer available. */
  read(read: Partial<RangeRead>, revision: number): Promise<QueueEntries | null>;
  /**
   * Resolves to a revision by which a key in `ranges` has been deleted, or to 0 if `from` is no longer available. May
   * include the result of `read` at that revision, to save a round trip.
   */
  awaitDeletion(
    ranges: readonly Range[],
    from: number,
    read: Partial<RangeRead>,
  ): Promise<{ revision: number; entries?: readonly KvEntry[] | undefined }>;
  /** Yields events in batches of whole revisions. Returns if `from` is no longer available. */
  watch(ranges: readonly Range[], from: number): AsyncIterable<readonly WatchEvent[]>;
}

/** A client's position in the queue. */
export interface Waiter {
  readonly key: Uint8Array;
  /** The key's create revision, which serves as the fencing token. */
  readonly token: number;
}

/** How many keys are older than a waiter's, at a revision at which its key exists. */
export interface QueuePosition {
  readonly revision: number;
  readonly ahead: number;
}

export class WaitQueue {
  /** All keys of the queue. */
  readonly range: Range;
  readonly permits: number;

  /** @param name without the trailing slash. */
  constructor(name: Uint8Array, permits = 1) {
    this.range = prefixRange(Buffer.concat([name, Buffer.from("/")]));
    this.permits = permits;
  }

  /** @param lease an 8-byte lease ID. */
  getKey(lease: Uint8Array): Uint8Array {
    return Buffer.concat([this.range.key, Buffer.from(formatLeaseId(lease))]);
  }

  /**
   * Returns the operations that join the queue. The first returns the key's previous entry: a client that had already
   * joined with this lease keeps its position. Otherwise, pass the result of the second to `wait`.
   */
  join(lease: Uint8Array, value: Uint8Array): Init<KvOperation>[] {
    return [
      { kind: OperationKind.put, key: this.getKey(lease), value, lease, previous: true },
      { kind: OperationKind.read, read: this.#getNearestRead(0) },
    ];
  }

  /**
   * Returns the operations that count the keys, and then join the queue with a new lease. A count that follows a write
   * would have to visit every key.
   */
  countAndJoin(lease: Uint8Array, value: Uint8Array): Init<KvOperation>[] {
    return [this.count(), { kind: OperationKind.put, key: this.getKey(lease), value, lease }];
  }

  count(): Init<KvOperation> {
    return { kind: OperationKind.read, read: { ...this.range, countOnly: true } };
  }

  /** Reads all keys ahead of a waiter. Resolves to undefined if its key has been deleted. */
  async readPosition(store: QueueStore, waiter: Waiter): Promise<QueuePosition | undefined> {
    const read = { ...this.#getNearestRead(waiter.token), limit: 0 };
    const { revision, entries } = await readAt(store, read, 0);
    const exists = entries.some(({ key }) => equalBytes(key, waiter.key));
    return exists ? { revision, ahead: entries.length - 1 } : undefined;
  }

  /**
   * Resolves to a revision at which the waiter is a holder, or to undefined if its key was deleted first.
   * @param joined the result of `join`, which saves a read.
   */
  async wait(
    store: QueueStore,
    waiter: Waiter,
    joined?: QueueEntries,
  ): Promise<number | undefined> {
    const read = this.#getNearestRead(waiter.token);
    let nearest = joined ?? (await readAt(store, read, 0));
    for (;;) {
      if (!nearest.entries.some(({ key }) => equalBytes(key, waiter.key))) return undefined;
      if (nearest.entries.length <= this.permits) return nearest.revision;
      const ranges = this.#toRanges(nearest.entries);
      const { revision, entries } = await store.awaitDeletion(ranges, nearest.revision + 1, read);
      // Reading a past revision needs no quorum, and is safe because a deleted waiter never regains its position.
      nearest = entries ? { revision, entries } : await readAt(store, read, revision);
    }
  }

  /** Reads the oldest key, which is an election's leader. `entries` is empty if there is none. */
  readFirst(store: QueueStore, revision = 0): Promise<QueueEntries> {
    return readAt(store, { ...this.range, sortBy: SortBy.createRevision, limit: 1 }, revision);
  }

  /** Yields the result of `readFirst`, initially and whenever the oldest key changes or is rewritten. */
  async *observe(store: QueueStore): AsyncGenerator<QueueEntries, void, undefined> {
    for (let changedAt = 0, reported = -1; ;) {
      const first = await this.readFirst(store, changedAt);
      const [leader] = first.entries;
      if ((leader?.modRevision ?? 0) !== reported) yield first;
      reported = leader?.modRevision ?? 0;
      changedAt = 0;
      const ranges = leader === undefined ? [this.range] : this.#toRanges([leader]);
      watching: for await (const changes of store.watch(ranges, first.revision + 1))
        for (const { entry } of changes) {
          if (leader === undefined || entry.version === 0) {
            changedAt = entry.modRevision;
            break watching;
          }
          reported = entry.modRevision;
          yield { revision: reported, entries: [entry] };
        }
    }
  }

  /**
   * Reads the waiter with `token` (0 for the newest) and its `permits` nearest predecessors. The waiter can't become a
   * holder until one of them leaves. It watches only them, so that a release does not wake all waiters.
   */
  #getNearestRead(token: number): Partial<RangeRead> {
    const newestFirst = { sortBy: SortBy.createRevision, reverse: true, keysOnly: true };
    return { ...this.range, ...newestFirst, maxCreateRevision: token, limit: this.permits + 1 };
  }

  #toRanges(entries: readonly KvEntry[]): Range[] {
    return entries.map(({ key }) => ({ key, end: noBytes }));
  }
}

/** Returns whether `key` has the layout of a queue's key for `lease`. */
export function isQueueKey(key: Uint8Array, lease: Uint8Array): boolean {
  return lease.length === 8 && toLatin1(key).endsWith(`/${formatLeaseId(lease)}`);
}

/** Formats the ID as etcd's clients do: as a signed integer without leading zeros. */
function formatLeaseId(lease: Uint8Array): string {
  return Buffer.from(lease).readBigInt64BE().toString(16);
}

/** Falls back to the latest revision. */
async function readAt(
  store: QueueStore,
  read: Partial<RangeRead>,
  at: number,
): Promise<QueueEntries> {
  return (await store.read(read, at)) ?? (await store.read(read, 0))!;
}

/** Escapes slashes, so that the key range of lock "a" does not include that of lock "a/b". */
export function getQueueName(kind: string, name: string): string {
  return `${kind}/${name.replaceAll("%", "%25").replaceAll("/", "%2F")}`;
}

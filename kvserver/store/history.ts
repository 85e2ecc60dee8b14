import { toLatin1, noBytes } from "../../lib/bytes.js";
import { EventRing, toEventId } from "./eventRing.js";
import {
  changeOverheadBytes,
  type Change,
  type Cursor,
  type StoreSnapshot,
  type Version,
} from "./versionedStore.js";
import { noBlock, type Versions } from "./versions.js";

/** Arena owner IDs from this value up identify history events; lower IDs identify skip list nodes. */
export const firstEventOwner = 1 << 30;
/**
 * Maximum number of evicted versions freed per write. Freeing is incremental because one write can evict 100,000
 * versions.
 */
const freedPerChange = 16;
/** Evicted versions above this size are freed immediately rather than incrementally, to bound memory usage. */
const maxWaitingBytes = 1024;

/**
 * The versions that recent writes replaced or deleted, in write order.
 *
 *     events   | evicted, not yet freed       | retained                                  |
 *              begin                          first                                       end
 *
 * Each event owns the block of the version that it replaced and is responsible for freeing it.
 */
export class History {
  readonly #versions: Versions;
  readonly #maxBytes: number;
  readonly #events = new EventRing();
  #first = this.#events.begin;
  /** All changes after this revision are retained. */
  #changesFloor = 1;
  /** The revision of the last explicit compaction. */
  #compactedRevision = 0;
  #bytes = 0;
  /** Events from this one onward are pinned by an open snapshot and must not be freed. */
  #pinnedFrom = Infinity;
  /** Caches the last sort result of `deletions`. */
  #sorted = { first: 0, end: 0, events: [] as number[] };
  /** During a snapshot restore: events whose new version has not been loaded yet, by key. */
  readonly #unfinished = new Map<string, number>();

  constructor(versions: Versions, maxBytes: number) {
    this.#versions = versions;
    this.#maxBytes = maxBytes;
  }

  /** The oldest readable revision. */
  get floor(): number {
    return Math.max(this.#changesFloor, this.#compactedRevision);
  }

  get changesFloor(): number {
    return this.#changesFloor;
  }

  /** The size that counts against `maxHistoryBytes`. */
  get bytes(): number {
    return this.#bytes;
  }

  get memoryBytes(): number {
    return this.#events.memoryBytes;
  }

  /** The number that will be assigned to the next event. */
  get end(): number {
    return this.#events.end;
  }

  /** Sets the initial floor. The history must be empty. */
  startAt(floor: number): void {
    this.#changesFloor = floor;
  }

  compact(revision: number): void {
    this.#compactedRevision = Math.max(this.#compactedRevision, revision);
  }

  /**
   * Records a key's change from version `before` to version `now`. Either may be `noBlock`.
   * @param bytes combined size of the key and the replaced value.
   */
  record(revision: number, before: number, now: number, bytes: number): void {
    const cost = changeOverheadBytes + bytes;
    this.#bytes += cost;
    const id = toEventId(this.#events.push(revision, cost, before, now));
    if (before !== noBlock) this.#versions.setOwner(before, firstEventOwner + id);
    if (now !== noBlock) this.#versions.setEvent(now, id);
    this.#freeSome();
  }

  /** Evicts the oldest revisions until the history fits its limit. The latest revision is always kept. */
  trim(newest: number): void {
    while (this.#bytes > this.#maxBytes) {
      const revision = this.#events.revision(this.#first);
      if (revision === newest) return;
      // A revision has few changes, so a linear scan is cheaper than the binary search in `after`.
      while (this.#first < this.#events.end && this.#events.revision(this.#first) === revision)
        this.#dropFirst();
      this.#changesFloor = revision;
    }
  }

  /** Returns the first event after `revision`. */
  after(revision: number): number {
    let low = this.#first;
    let high = this.#events.end;
    // Fast path: most reads are at the latest revision, and the binary search causes cache misses.
    if (low < high && this.#events.revision(high - 1) <= revision) return high;
    while (low < high) {
      const middle = Math.floor((low + high) / 2);
      if (this.#events.revision(middle) > revision) high = middle;
      else low = middle + 1;
    }
    return low;
  }

  /** Returns the version that the event deleted, or `noBlock` if the event is not a deletion. */
  deletedBy(event: number): number {
    return this.#events.now(event) === noBlock ? this.#events.before(event) : noBlock;
  }

  /** Returns true if `first` and all later events belong to the latest revision. */
  isInLatestRevision(first: number): boolean {
    const { end } = this.#events;
    return first < end && this.#events.revision(first) === this.#events.revision(end - 1);
  }

  /**
   * Yields the delete events for keys in [`from`, `end`) in key order, starting at event `first`. The sort is cached,
   * because a transaction may delete thousands of keys and then look up each one.
   */
  *deletions(
    first: number,
    from: Uint8Array,
    end: Uint8Array | null,
    reverse = false,
  ): Generator<number, void, undefined> {
    const newest = this.#events.end;
    if (this.#sorted.first !== first || this.#sorted.end !== newest)
      this.#sorted = { first, end: newest, events: this.#sortedDeletions(first, newest) };
    const { events } = this.#sorted;
    const low = this.#lowerBound(from, events);
    const high = end === null ? events.length : this.#lowerBound(end, events);
    if (reverse) for (let at = high - 1; at >= low; at--) yield events[at]!;
    else for (let at = low; at < high; at++) yield events[at]!;
  }

  /** Returns the key's version at `revision` if the key has since been deleted; otherwise `noBlock`. */
  deletedAt(key: Uint8Array, revision: number): number {
    for (const event of this.deletions(this.after(revision), key, null)) {
      const block = this.deletedBy(event);
      if (Buffer.compare(this.#versions.key(block), key) !== 0) return noBlock;
      if (this.#versions.createRevision(block) <= revision)
        return this.#versions.at(block, revision);
    }
    return noBlock;
  }

  /** Returns a cursor over the changes in the revision range (`from`, `to`]. */
  changes(from: number, to: number): Cursor<Change> {
    const end = this.after(to);
    let event = this.after(from);
    const next = (): Change | null => {
      if (event >= end) return null;
      if (event < this.#first) throw new RangeError("the next change has been compacted");
      return this.#change(event++);
    };
    return { next };
  }

  /** Opens a snapshot of the history. Unread changes are pinned in memory until `close` is called. */
  snapshot(): Pick<StoreSnapshot, "changeCount" | "changes" | "close"> {
    const end = this.#events.end;
    let event = this.#first;
    this.#pinnedFrom = event;
    const close = (): void => {
      this.#pinnedFrom = Infinity;
    };
    const next = (): Change | null => {
      if (event === end) {
        // Unpin now rather than on close: reading the key-value pairs can take minutes, and a pinned history could grow
        // by gigabytes.
        close();
        return null;
      }
      this.#pinnedFrom = event;
      return this.#change(event++);
    };
    return { changeCount: end - this.#first, changes: { next }, close };
  }

  /** Called when the arena relocates a block that an event owns. */
  moved(owner: number, block: number): void {
    const event = this.#events.find(owner - firstEventOwner, this.#events.begin)!;
    const from = this.#events.before(event);
    this.#events.setBefore(event, block);
    const now = this.#events.now(event);
    // If the event has been evicted, its newer version may already have been freed.
    if (event >= this.#first && now !== noBlock) this.#versions.setOlder(now, block);
    this.movedFrom(from, block);
  }

  /** Updates the event that created a version after the version's block has been relocated. */
  movedFrom(from: number, block: number): void {
    const event = this.#events.find(this.#versions.event(block), this.#events.begin);
    if (event !== null && this.#events.now(event) === from) this.#events.setNow(event, block);
  }

  /** Restores a change from a snapshot. Its new version is linked later, by `restored`. */
  restore({ now, before }: Change): void {
    const owner = firstEventOwner + toEventId(this.#events.end);
    const block = before === null ? noBlock : this.#versions.restore(owner, before);
    const cost = changeOverheadBytes + now.key.length + (before?.value.length ?? 0);
    this.#bytes += cost;
    // After `compact`, a snapshot can contain changes at or below the floor.
    if (now.modRevision <= this.#changesFloor) {
      this.compact(this.#changesFloor);
      this.#changesFloor = now.modRevision - 1;
    }
    const event = this.#events.push(now.modRevision, cost, block, noBlock);
    if (block !== noBlock) this.restored(now.key, block);
    if (now.version > 0) this.#unfinished.set(toLatin1(now.key), event);
  }

  /** Links a restored version to the event that created it. */
  restored(key: Uint8Array, block: number): void {
    if (this.#unfinished.size === 0) return;
    const name = toLatin1(key);
    const event = this.#unfinished.get(name);
    if (event === undefined) return;
    this.#unfinished.delete(name);
    this.#events.setNow(event, block);
    this.#versions.setEvent(block, toEventId(event));
    this.#versions.setOlder(block, this.#events.before(event));
  }

  #sortedDeletions(first: number, end: number): number[] {
    const deletions: number[] = [];
    for (let event = first; event < end; event++)
      if (this.deletedBy(event) !== noBlock) deletions.push(event);
    return deletions.sort((a, b) => Buffer.compare(this.#keyDeletedBy(a), this.#keyDeletedBy(b)));
  }

  /** Binary search: returns the index of the first deletion whose key is >= `key`. */
  #lowerBound(key: Uint8Array, deletions: readonly number[]): number {
    let low = 0;
    let high = deletions.length;
    while (low < high) {
      const middle = (low + high) >> 1;
      if (Buffer.compare(this.#keyDeletedBy(deletions[middle]!), key) < 0) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  #keyDeletedBy(event: number): Uint8Array {
    return this.#versions.key(this.deletedBy(event));
  }

  #dropFirst(): void {
    const event = this.#first++;
    const cost = this.#events.cost(event);
    this.#bytes -= cost;
    if (cost <= maxWaitingBytes || event >= this.#pinnedFrom) return;
    this.#free(event);
    this.#events.setBefore(event, noBlock);
  }

  #freeSome(): void {
    const end = Math.min(this.#first, this.#pinnedFrom, this.#events.begin + freedPerChange);
    while (this.#events.begin < end) {
      this.#free(this.#events.begin);
      this.#events.shift();
    }
  }

  #free(event: number): void {
    const block = this.#events.before(event);
    if (block !== noBlock)
      this.#versions.release(block, this.#events.cost(event) - changeOverheadBytes);
  }

  #change(event: number): Change {
    const [before, now] = [this.#events.before(event), this.#events.now(event)];
    const old = before === noBlock ? null : this.#versions.read(before);
    if (now !== noBlock) return { now: this.#versions.read(now), before: old };
    return { now: deletion(old!.key, this.#events.revision(event)), before: old };
  }
}

function deletion(key: Uint8Array, modRevision: number): Version {
  return { key, value: noBytes, createRevision: 0, modRevision, version: 0, lease: 0 };
}

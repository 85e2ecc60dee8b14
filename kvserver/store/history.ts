import { latin1Of, noBytes } from "../../lib/bytes.js";
import { EventRing, idOf } from "./eventRing.js";
import {
  changeOverheadBytes,
  type Change,
  type Cursor,
  type StoreCapture,
  type Version,
} from "./versionedStore.js";
import { noBlock, type Versions } from "./versions.js";

/** Owners of blocks from here on are events: the ids of events follow after those of the keys. */
export const firstEventOwner = 1 << 30;
/** Dropped versions that each change frees. One large change may drop a hundred thousand small ones. */
const freedPerChange = 16;
/** Larger versions are freed when they are dropped, so that only little memory waits. */
const maxWaitingBytes = 1024;

/**
 * The versions that were replaced or deleted by the last changes, in the order of the changes.
 *
 *     events   | dropped, waiting to be freed | from the floor on ...                     |
 *              begin                          first                                       end
 *
 * An event owns the block of the version that it replaced, and frees it.
 */
export class History {
  readonly #versions: Versions;
  readonly #maxBytes: number;
  readonly #events = new EventRing();
  #first = this.#events.begin;
  /** All changes after this revision are there. */
  #changesFloor = 1;
  /** The oldest revision that somebody wants to read. */
  #forgotten = 0;
  #bytes = 0;
  /** A capture still reads the events from this one on, so they are not freed. */
  #held = Infinity;
  /** What `deletions` has sorted last. */
  #sorted = { first: 0, end: 0, events: [] as number[] };
  /** While a snapshot is loaded: the events whose new version is still to come, by key. */
  readonly #unfinished = new Map<string, number>();

  constructor(versions: Versions, maxBytes: number) {
    this.#versions = versions;
    this.#maxBytes = maxBytes;
  }

  /** The oldest revision that can be read. */
  get floor(): number {
    return Math.max(this.#changesFloor, this.#forgotten);
  }

  get changesFloor(): number {
    return this.#changesFloor;
  }

  /** What `maxHistoryBytes` limits. */
  get bytes(): number {
    return this.#bytes;
  }

  get memoryBytes(): number {
    return this.#events.memoryBytes;
  }

  /** The number that the next event will have. */
  get end(): number {
    return this.#events.end;
  }

  /** Begins anew at `floor`, without any change. Only for an empty history. */
  startAt(floor: number): void {
    this.#changesFloor = floor;
  }

  forget(revision: number): void {
    this.#forgotten = Math.max(this.#forgotten, revision);
  }

  /**
   * Adds the change of a key from the version `before` to `now`; one of them may be `noBlock`.
   * @param bytes of the key and of the replaced value.
   */
  record(revision: number, before: number, now: number, bytes: number): void {
    const cost = changeOverheadBytes + bytes;
    this.#bytes += cost;
    const id = idOf(this.#events.push(revision, cost, before, now));
    if (before !== noBlock) this.#versions.setOwner(before, firstEventOwner + id);
    if (now !== noBlock) this.#versions.setEvent(now, id);
    this.#freeSome();
  }

  /** Drops the oldest revisions until the rest fits, but never the changes of the newest one. */
  trim(newest: number): void {
    while (this.#bytes > this.#maxBytes) {
      const revision = this.#events.revision(this.#first);
      if (revision === newest) return;
      // A revision has few changes. `after` would search the whole history for its end.
      while (this.#first < this.#events.end && this.#events.revision(this.#first) === revision)
        this.#dropFirst();
      this.#changesFloor = revision;
    }
  }

  /** The first event after `revision`. */
  after(revision: number): number {
    let low = this.#first;
    let high = this.#events.end;
    // Most reads are of the newest revision, and the search would touch memory all over the history.
    if (low < high && this.#events.revision(high - 1) <= revision) return high;
    while (low < high) {
      const middle = Math.floor((low + high) / 2);
      if (this.#events.revision(middle) > revision) high = middle;
      else low = middle + 1;
    }
    return low;
  }

  /** The last version of a key that the event deleted; `noBlock` if it did something else. */
  deletedBy(event: number): number {
    return this.#events.now(event) === noBlock ? this.#events.before(event) : noBlock;
  }

  /** Whether `first` and all events after it belong to the newest revision. */
  isOfNewest(first: number): boolean {
    const { end } = this.#events;
    return first < end && this.#events.revision(first) === this.#events.revision(end - 1);
  }

  /**
   * The events from `first` on that have deleted keys from `from` up to `end`, in the order of the keys. A write may
   * delete thousands of keys, and each of its results looks for some of them.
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
    const low = this.#placeOf(from, events);
    const high = end === null ? events.length : this.#placeOf(end, events);
    if (reverse) for (let at = high - 1; at >= low; at--) yield events[at]!;
    else for (let at = low; at < high; at++) yield events[at]!;
  }

  /** The key's version at `revision`, if it was deleted since; otherwise `noBlock`. */
  deletedAt(key: Uint8Array, revision: number): number {
    for (const event of this.deletions(this.after(revision), key, null)) {
      const block = this.deletedBy(event);
      if (Buffer.compare(this.#versions.key(block), key) !== 0) return noBlock;
      if (this.#versions.createRevision(block) <= revision)
        return this.#versions.at(block, revision);
    }
    return noBlock;
  }

  /** The changes after the revision `from`, up to the end of the revision `to`. */
  changes(from: number, to: number): Cursor<Change> {
    const end = this.after(to);
    let event = this.after(from);
    const next = (): Change | null => {
      if (event >= end) return null;
      if (event < this.#first) throw new RangeError("the history no longer holds the next change");
      return this.#change(event++);
    };
    return { next };
  }

  /** The whole history as it is now. Changes that were not read yet are not freed until `close`. */
  capture(): Pick<StoreCapture, "changeCount" | "changes" | "close"> {
    const end = this.#events.end;
    let event = this.#first;
    this.#held = event;
    const close = (): void => {
      this.#held = Infinity;
    };
    const next = (): Change | null => {
      if (event === end) {
        // Reading the pairs may take minutes, in which gigabytes are overwritten.
        close();
        return null;
      }
      this.#held = event;
      return this.#change(event++);
    };
    return { changeCount: end - this.#first, changes: { next }, close };
  }

  /** The arena has moved the block that belongs to an event. */
  moved(owner: number, block: number): void {
    const event = this.#events.find(owner - firstEventOwner, this.#events.begin)!;
    const from = this.#events.before(event);
    this.#events.setBefore(event, block);
    const now = this.#events.now(event);
    // After the event was dropped, its newer version may be free already.
    if (event >= this.#first && now !== noBlock) this.#versions.setOlder(now, block);
    this.movedFrom(from, block);
  }

  /** Tells the event that made a version about its new block. */
  movedFrom(from: number, block: number): void {
    const event = this.#events.find(this.#versions.event(block), this.#events.begin);
    if (event !== null && this.#events.now(event) === from) this.#events.setNow(event, block);
  }

  /** Adds the next change from a snapshot. The versions that it made are restored afterwards. */
  restore({ now, before }: Change): void {
    const owner = firstEventOwner + idOf(this.#events.end);
    const block = before === null ? noBlock : this.#versions.restore(owner, before);
    const cost = changeOverheadBytes + now.key.length + (before?.value.length ?? 0);
    this.#bytes += cost;
    // Older changes than those after the floor are there after a `forget`.
    if (now.modRevision <= this.#changesFloor) {
      this.forget(this.#changesFloor);
      this.#changesFloor = now.modRevision - 1;
    }
    const event = this.#events.push(now.modRevision, cost, block, noBlock);
    if (block !== noBlock) this.restored(now.key, block);
    if (now.version > 0) this.#unfinished.set(latin1Of(now.key), event);
  }

  /** Connects a restored version to the event that made it. */
  restored(key: Uint8Array, block: number): void {
    if (this.#unfinished.size === 0) return;
    const name = latin1Of(key);
    const event = this.#unfinished.get(name);
    if (event === undefined) return;
    this.#unfinished.delete(name);
    this.#events.setNow(event, block);
    this.#versions.setEvent(block, idOf(event));
    this.#versions.setOlder(block, this.#events.before(event));
  }

  #sortedDeletions(first: number, end: number): number[] {
    const deletions: number[] = [];
    for (let event = first; event < end; event++)
      if (this.deletedBy(event) !== noBlock) deletions.push(event);
    return deletions.sort((a, b) => Buffer.compare(this.#keyDeletedBy(a), this.#keyDeletedBy(b)));
  }

  /** The place of the first of these deletions whose key does not come before `key`. */
  #placeOf(key: Uint8Array, deletions: readonly number[]): number {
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
    if (cost <= maxWaitingBytes || event >= this.#held) return;
    this.#free(event);
    this.#events.setBefore(event, noBlock);
  }

  #freeSome(): void {
    const end = Math.min(this.#first, this.#held, this.#events.begin + freedPerChange);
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

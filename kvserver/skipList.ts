import { noBytes } from "../lib/bytes.js";
import { endOfKeys, type Range } from "../proto/keyValue.js";
import { replicated } from "../proto/limits.js";
import { maxSlabContentBytes } from "./store/byteArena.js";
import { ByteHash } from "./store/byteHash.js";
import { copyBytes } from "./store/freshBytes.js";
import { firstEventOwner, History } from "./store/history.js";
import { RangeCursor } from "./store/rangeCursor.js";
import { SkipListKeys } from "./store/skipListKeys.js";
import type { SkipListNodes } from "./store/skipListNodes.js";
import { SkipListSnapshot, type SnapshotSource } from "./store/skipListSnapshot.js";
import type {
  CapturedStore,
  Change,
  Cursor,
  LeaseListener,
  StoreCapture,
  Version,
} from "./store/versionedStore.js";
import { noBlock, Versions } from "./store/versions.js";

/** A key with its newest value, as views of the list's memory. */
export type KeyValuePair = Pick<Version, "key" | "value">;

const maxFullness = 7 / 8;
const noHistory = { changeCount: 0, changes: { next: () => null }, close: () => {} };

/**
 * The ordered map that holds the data, with its last changes (see `VersionedStore`). Keys and values
 * are bytes; keys are ordered as by `memcmp`.
 *
 * The list stores copies of what it is given. A value from `get` never changes. Views (from `peek`,
 * `entries` or a cursor) are valid until the next call that changes the list.
 *
 * `SkipListKeys` has the levels of the list, `Versions` the values, and `History` those that were replaced.
 */
export class SkipList implements CapturedStore {
  readonly #versions = new Versions((owner, block) => this.#moved(owner, block));
  readonly #keys: SkipListKeys;
  readonly #nodes: SkipListNodes;
  readonly #history: History;
  readonly #hasher: ByteHash;
  readonly #leases: LeaseListener | null;
  #payload = 0;
  #revision = 1;
  /** The revision of the next changes; 1 until the store counts. */
  #nextRevision = 1;
  #isChanged = false;
  #epoch = 0;
  #snapshot: SkipListSnapshot | null = null;

  /** @param hasher decides about the place in the index and the height; has a random key. */
  constructor(
    leases: LeaseListener | null = null,
    maxHistoryBytes: number = replicated.maxHistoryBytes,
    hasher = new ByteHash(),
  ) {
    this.#leases = leases;
    this.#history = new History(this.#versions, maxHistoryBytes);
    this.#hasher = hasher;
    this.#keys = new SkipListKeys(this.#versions, hasher);
    this.#nodes = this.#keys.nodes;
  }

  get size(): number {
    return this.#keys.count;
  }

  /** Bytes of all keys and values. */
  get bytes(): number {
    return this.#payload;
  }

  get revision(): number {
    return this.#revision;
  }

  get floor(): number {
    return this.#history.floor;
  }

  get changesFloor(): number {
    return this.#history.changesFloor;
  }

  get historyBytes(): number {
    return this.#history.bytes;
  }

  /** Bytes of memory that the list holds, without the index. */
  get memoryBytes(): number {
    return this.#versions.memoryBytes + this.#nodes.memoryBytes + this.#history.memoryBytes;
  }

  /**
   * True when small values have filled 7/8 of 32 GiB. Beyond 32 GiB each value gets its own memory,
   * which costs several times as much. The rest is for writes under way, and for replicas whose
   * memory has more gaps.
   */
  get isNearlyFull(): boolean {
    return this.#versions.fullness > maxFullness;
  }

  has(key: Uint8Array): boolean {
    return this.#keys.find(key) !== 0;
  }

  /** The value, which never changes; undefined for a missing key. */
  get(key: Uint8Array): Uint8Array | undefined {
    const view = this.peek(key);
    // A large value has its own memory, whose bytes are never overwritten; a slab's are.
    if (view === undefined || key.length + view.length > maxSlabContentBytes) return view;
    return copyBytes(view);
  }

  /** As `get`, but the result is only valid until the next call that changes the list. */
  peek(key: Uint8Array): Uint8Array | undefined {
    const node = this.#keys.find(key);
    return node === 0 ? undefined : this.#versions.value(this.#nodes.block(node));
  }

  newest(key: Uint8Array): Version | undefined {
    const node = this.#keys.find(key);
    return node === 0 ? undefined : this.#newestOf(node);
  }

  at(key: Uint8Array, revision: number): Version | undefined {
    this.#checkRevision(revision);
    const node = this.#keys.find(key);
    const block = node === 0 ? noBlock : this.#versions.at(this.#nodes.block(node), revision);
    const found = block === noBlock ? this.#history.deletedAt(key, revision) : block;
    return found === noBlock ? undefined : this.#versions.read(found);
  }

  range(range: Range, revision: number, reverse = false): Cursor<Version> {
    this.#checkRevision(revision);
    return new RangeCursor(this.#keys, this.#versions, this.#history, range, revision, reverse);
  }

  countNow({ key, end }: Range, maxKeys: number): number | null {
    if (end.length === 0) {
      if (!this.has(key)) return 0;
      return maxKeys > 0 ? 1 : null;
    }
    const isEndless = Buffer.compare(end, endOfKeys) === 0;
    if (!isEndless && Buffer.compare(key, end) >= 0) return 0;
    const last = isEndless ? 0 : this.#keys.notBefore(end);
    let count = 0;
    for (let node = this.#keys.notBefore(key); node !== last; node = this.#nodes.next(node))
      if (++count > maxKeys) return null;
    return count;
  }

  changes(revision: number): Cursor<Change> {
    this.#checkRevision(revision, this.changesFloor);
    return this.#history.changes(revision, this.#revision);
  }

  /** Inserts the pair, or replaces the value. True when the key is new. */
  put(key: Uint8Array, value: Uint8Array, lease = 0): boolean {
    const node = this.#keys.find(key);
    if (node === 0) {
      this.#add(this.#keys.insert(key), key, value, lease);
      return true;
    }
    this.#keepForSnapshot(node);
    const old = this.#nodes.block(node);
    const block = this.#versions.replace(old, node, key, value, this.#nextRevision, lease);
    this.#nodes.setBlock(node, block);
    this.#moveLease(node, this.#versions.lease(old), lease);
    this.#changed(old, block, key.length, value.length);
    return false;
  }

  /** As `put`; faster for keys that arrive in order. */
  putNext(key: Uint8Array, value: Uint8Array): boolean {
    const node = this.#keys.insertLast(key);
    if (node === 0) return this.put(key, value);
    this.#add(node, key, value, 0);
    return true;
  }

  /**
   * Adds `tail` to the end of the value; a missing key counts as an empty one. False, and nothing
   * is changed, when the value would be longer than `maxValueBytes`.
   */
  append(key: Uint8Array, tail: Uint8Array, maxValueBytes: number): boolean {
    const node = this.#keys.find(key);
    if (node === 0) {
      if (tail.length > maxValueBytes) return false;
      this.put(key, tail);
      return true;
    }
    const old = this.#nodes.block(node);
    const length = this.#versions.valueLength(old) + tail.length;
    if (length > maxValueBytes) return false;
    this.#keepForSnapshot(node);
    const block = this.#versions.extend(old, node, key, tail, this.#nextRevision);
    this.#nodes.setBlock(node, block);
    this.#changed(old, block, key.length, length);
    return true;
  }

  /** True when the key was there. */
  delete(key: Uint8Array): boolean {
    const node = this.#keys.find(key);
    if (node === 0) return false;
    this.#keepForSnapshot(node);
    this.#snapshot?.removing(node);
    const old = this.#nodes.block(node);
    this.#moveLease(node, this.#versions.lease(old), 0);
    this.#keys.remove(node, key);
    this.#changed(old, noBlock, key.length, 0);
    return true;
  }

  countRevisions(): void {
    this.#nextRevision = this.#revision + 1;
  }

  forget(revision: number): void {
    this.#history.forget(revision);
  }

  commit(): number {
    if (!this.#isChanged) return this.#revision;
    this.#isChanged = false;
    if (!this.#counts) return this.#revision;
    this.#revision = this.#nextRevision++;
    this.#history.trim(this.#revision);
    return this.#revision;
  }

  keyOfNode(node: number): Uint8Array {
    return this.#keyOf(node);
  }

  /** The pair with the smallest key, or null. */
  first(): Version | null {
    const node = this.#nodes.next(0);
    return node === 0 ? null : this.#newestOf(node);
  }

  /** The pairs in order, from the first key at or after `from`. Don't change the list meanwhile. */
  *entries(from: Uint8Array = noBytes): Generator<Version, void, undefined> {
    for (let node = this.#keys.notBefore(from); node !== 0; node = this.#nodes.next(node)) {
      yield this.#newestOf(node);
    }
  }

  /**
   * The list as it is now, to be read in slices while the list changes. Must be closed.
   * @throws Error when another snapshot is open.
   */
  snapshotIterator(): SkipListSnapshot {
    if (this.#snapshot !== null) throw new Error("a snapshot of the list is open already");
    this.#epoch++;
    const source: SnapshotSource = {
      first: this.#nodes.next(0),
      count: this.#keys.count,
      next: (node) => this.#nodes.next(node),
      isOlder: (node) => this.#nodes.epoch(node) !== this.#epoch,
      keyOf: (node) => this.#keyOf(node),
      newestOf: (node) => this.#newestOf(node),
      closed: () => (this.#snapshot = null),
    };
    this.#snapshot = new SkipListSnapshot(source, new SkipList(null, 0, this.#hasher));
    return this.#snapshot;
  }

  capture(withHistory = true): StoreCapture {
    const pairs = this.snapshotIterator();
    const { changeCount, changes, close } = withHistory ? this.#history.capture() : noHistory;
    return {
      revision: this.#revision,
      floor: withHistory ? this.floor : this.#revision,
      pairCount: pairs.size,
      changeCount,
      changes,
      pairs,
      close: () => {
        pairs.close();
        close();
      },
    };
  }

  restoreHistory(floor: number, revision: number): void {
    this.#revision = revision;
    this.countRevisions();
    this.#history.startAt(floor);
  }

  restoreChange(change: Change): void {
    this.#history.restore(change);
  }

  restorePair(pair: Version): boolean {
    const { key, value, lease } = pair;
    let node = this.#keys.insertLast(key);
    if (node === 0) {
      if (this.#keys.find(key) !== 0) return false;
      node = this.#keys.insert(key);
    }
    const block = this.#versions.restore(node, pair);
    this.#nodes.setBlock(node, block);
    this.#history.restored(key, block);
    this.#payload += key.length + value.length;
    this.#moveLease(node, 0, lease);
    return true;
  }

  get #counts(): boolean {
    return this.#nextRevision > this.#revision;
  }

  #checkRevision(revision: number, floor = this.floor): void {
    if (revision < floor || revision > this.#revision)
      throw new RangeError(
        `revision ${revision} is not in the history, which reaches from ${floor} to ${this.#revision}`,
      );
  }

  /** Stores the first version of a new node's key. */
  #add(node: number, key: Uint8Array, value: Uint8Array, lease: number): void {
    if (this.#snapshot !== null) this.#nodes.setEpoch(node, this.#epoch);
    const block = this.#versions.create(node, key, value, this.#nextRevision, lease);
    this.#nodes.setBlock(node, block);
    this.#moveLease(node, 0, lease);
    this.#changed(noBlock, block, key.length, value.length);
  }

  #moveLease(node: number, before: number, now: number): void {
    if (before === now) return;
    if (before !== 0) this.#leases?.detached(before, node);
    if (now !== 0)
      this.#leases?.attached(now, node, this.#versions.createRevision(this.#nodes.block(node)));
  }

  /** A key of `keyBytes` had the version `before`, and has the version `now`. Either may be `noBlock`. */
  #changed(before: number, now: number, keyBytes: number, valueBytes: number): void {
    this.#isChanged = true;
    const replaced = before === noBlock ? 0 : this.#versions.valueLength(before);
    if (before === noBlock) this.#payload += keyBytes;
    if (now === noBlock) this.#payload -= keyBytes;
    this.#payload += valueBytes - replaced;
    const bytes = keyBytes + replaced;
    if (this.#counts) this.#history.record(this.#nextRevision, before, now, bytes);
    else if (before !== noBlock) this.#versions.release(before, bytes);
  }

  /** The arena has moved a block to make room. */
  #moved(owner: number, block: number): void {
    if (owner >= firstEventOwner) {
      this.#history.moved(owner, block);
      return;
    }
    const from = this.#nodes.block(owner);
    this.#nodes.setBlock(owner, block);
    this.#history.movedFrom(from, block);
  }

  /** Called before the node's value changes: an open snapshot keeps the old value. */
  #keepForSnapshot(node: number): void {
    if (this.#snapshot === null || this.#nodes.epoch(node) === this.#epoch) return;
    this.#snapshot.changing(node);
    this.#nodes.setEpoch(node, this.#epoch);
  }

  #keyOf(node: number): Uint8Array {
    return this.#versions.key(this.#nodes.block(node));
  }

  #newestOf(node: number): Version {
    return this.#versions.read(this.#nodes.block(node));
  }
}

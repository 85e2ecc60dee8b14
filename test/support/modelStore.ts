import {
  changeOverheadBytes,
  type Change,
  type Cursor,
  type LeaseListener,
  type Version,
  type VersionCursor,
  type VersionedStore,
} from "../../kvserver/mvcc/versionedStore.js";
import { noBytes } from "../../lib/bytes.js";
import { endOfKeys, type Range } from "../../proto/keyValue.js";

interface Recorded {
  readonly revision: number;
  readonly change: Change;
}

/**
 * A naive `VersionedStore` based on full copies and linear scans. Tests use it as the reference model for `SkipList`,
 * or as a substitute.
 */
export class ModelStore implements VersionedStore {
  revision = 1;
  compactedRevision = 0;
  bytes = 0;
  historyBytes = 0;
  readonly #maxHistoryBytes: number;
  readonly #leases: LeaseListener | null;
  #counts = false;
  /** Indexed by the latin1 decoding of the key, which preserves byte order. */
  readonly #keys = new Map<string, Version>();
  readonly #nodes = new Map<string, number>();
  readonly #keysOfNodes: Uint8Array[] = [noBytes];
  /** Every change ever made, including compacted ones. */
  readonly #changes: Recorded[] = [];
  #compacted = 0;
  #isChanged = false;
  readonly #pins = new Set<{ revision: number }>();

  constructor(leases: LeaseListener | null = null, maxHistoryBytes = Infinity) {
    this.#leases = leases;
    this.#maxHistoryBytes = maxHistoryBytes;
  }

  get hasUncommitted(): boolean {
    return this.#isChanged && this.#counts;
  }

  get floor(): number {
    return Math.max(1, this.compactedRevision);
  }

  get changesFloor(): number {
    return Math.max(1, this.compactedRevision - 1);
  }

  get pinnedFloor(): number {
    return Math.min(this.changesFloor, ...[...this.#pins].map(({ revision }) => revision));
  }

  get pinnedBytes(): number {
    return this.#changes
      .slice(0, this.#compacted)
      .filter(({ revision }) => revision > this.pinnedFloor)
      .reduce((sum, { change }) => sum + getChangeBytes(change), 0);
  }

  get size(): number {
    return this.#keys.size;
  }

  peek(key: Uint8Array): Uint8Array | undefined {
    return this.newest(key)?.value;
  }

  newest(key: Uint8Array): Version | undefined {
    return this.#keys.get(toMapKey(key));
  }

  at(key: Uint8Array, revision: number): Version | undefined {
    return this.#stateAt(revision).get(toMapKey(key));
  }

  range(range: Range, revision: number, reverse = false): VersionCursor {
    const names = [...this.#stateAt(revision).entries()].filter(([, { key }]) =>
      isInRange(key, range),
    );
    names.sort(([a], [b]) => (a < b ? -1 : 1));
    if (reverse) names.reverse();
    return { ...toCursor(names.map(([, version]) => version)), isIndexing: false };
  }

  countNow(range: Range, maxKeys: number): number | null {
    if (this.hasUncommitted) return null;
    const count = [...this.#keys.values()].filter(({ key }) => isInRange(key, range)).length;
    return count > maxKeys ? null : count;
  }

  changes(revision: number, skipped = 0): Cursor<Change> {
    return toCursor(
      this.#changes
        .filter(({ revision: changedAt }) => changedAt > revision && changedAt <= this.revision)
        .slice(skipped)
        .map(({ change }) => change),
    );
  }

  pin(revision: number): () => void {
    const pin = { revision };
    this.#pins.add(pin);
    return () => void this.#pins.delete(pin);
  }

  put(key: Uint8Array, value: Uint8Array, lease = 0): void {
    const before = this.newest(key);
    const revision = this.#counts ? this.revision + 1 : 1;
    const now: Version = {
      key: Uint8Array.from(key),
      value: Uint8Array.from(value),
      createRevision: before?.createRevision ?? revision,
      modRevision: revision,
      version: this.#counts ? (before?.version ?? 0) + 1 : 1,
      lease,
    };
    this.#record(now, before);
    this.#keys.set(toMapKey(key), now);
    if (lease !== 0 && lease !== before?.lease)
      this.#leases?.attached(lease, this.#nodeOf(key), now.createRevision);
  }

  append(key: Uint8Array, tail: Uint8Array, maxValueBytes: number): boolean {
    const before = this.newest(key);
    const value = Buffer.concat([before?.value ?? noBytes, tail]);
    if (value.length > maxValueBytes) return false;
    this.put(key, value, before?.lease);
    return true;
  }

  delete(key: Uint8Array): boolean {
    const before = this.newest(key);
    if (before === undefined) return false;
    const gone = { createRevision: 0, modRevision: this.revision + 1, version: 0, lease: 0 };
    this.#record({ key: before.key, value: noBytes, ...gone }, before);
    this.#keys.delete(toMapKey(key));
    this.#nodes.delete(toMapKey(key));
    return true;
  }

  deleteSome(range: Range, maxKeys: number): number {
    const keys = [...this.#keys.values()]
      .map(({ key }) => key)
      .filter((key) => isInRange(key, range));
    return keys
      .toSorted(Buffer.compare)
      .slice(0, maxKeys)
      .filter((key) => this.delete(key)).length;
  }

  compact(revision: number): void {
    this.compactedRevision = Math.max(this.compactedRevision, revision);
    while ((this.#changes[this.#compacted]?.revision ?? Infinity) < revision)
      this.historyBytes -= getChangeBytes(this.#changes[this.#compacted++]!.change);
  }

  enableRevisions(): void {
    this.#counts = true;
  }

  commit(): number {
    if (!this.#isChanged) return this.revision;
    this.#isChanged = false;
    if (!this.#counts) return this.revision;
    this.revision++;
    if (this.historyBytes > this.#maxHistoryBytes)
      while (
        this.historyBytes > (this.#maxHistoryBytes * 15) / 16 &&
        this.floor < this.revision - 1
      )
        this.compact(this.floor + 1);
    return this.revision;
  }

  keyOfNode(node: number): Uint8Array {
    return this.#keysOfNodes[node]!;
  }

  keyLengthOfNode(node: number): number {
    return this.keyOfNode(node).length;
  }

  compareNodes(node: number, other: number): number {
    return Buffer.compare(this.keyOfNode(node), this.keyOfNode(other));
  }

  #record(now: Version, before: Version | undefined): void {
    this.#isChanged = true;
    this.bytes -= before === undefined ? 0 : before.key.length + before.value.length;
    if (now.version > 0) this.bytes += now.key.length + now.value.length;
    if (before !== undefined && before.lease !== 0 && before.lease !== now.lease)
      this.#leases?.detached(before.lease, this.#nodeOf(now.key));
    if (!this.#counts) return;
    const change = { now, before: before ?? null };
    this.historyBytes += getChangeBytes(change);
    this.#changes.push({ revision: this.revision + 1, change });
  }

  #nodeOf(key: Uint8Array): number {
    const name = toMapKey(key);
    const node = this.#nodes.get(name) ?? this.#keysOfNodes.push(Uint8Array.from(key)) - 1;
    this.#nodes.set(name, node);
    return node;
  }

  /** Reconstructs the state at `revision` by undoing all later changes. */
  #stateAt(revision: number): Map<string, Version> {
    if (revision < this.pinnedFloor || revision > this.revision)
      throw new RangeError(`revision ${revision} is not in the history`);
    const state = new Map(this.#keys);
    for (const { revision: changedAt, change } of this.#changes.toReversed()) {
      if (changedAt <= revision) break;
      const name = toMapKey(change.now.key);
      if (change.before === null) state.delete(name);
      else state.set(name, change.before);
    }
    return state;
  }
}

function getChangeBytes({ now, before }: Change): number {
  return changeOverheadBytes + now.key.length + (before?.value.length ?? 0);
}

function toMapKey(key: Uint8Array): string {
  return Buffer.from(key).toString("latin1");
}

/** Deliberately independent of the production range helpers, which it is used to verify. */
export function isInRange(key: Uint8Array, range: Range): boolean {
  if (range.end.length === 0) return Buffer.compare(key, range.key) === 0;
  if (Buffer.compare(key, range.key) < 0) return false;
  return Buffer.compare(range.end, endOfKeys) === 0 || Buffer.compare(key, range.end) < 0;
}

function toCursor<Item>(items: readonly Item[]): Cursor<Item> {
  let next = 0;
  return { next: () => items[next++] ?? null };
}

/** Drains a cursor. A real store yields borrowed views, which `copy` must copy. */
export function drainCursor<From, To = From>(
  cursor: Cursor<From>,
  copy: (item: From) => To = (item) => item as unknown as To,
): To[] {
  const items: To[] = [];
  for (let item = cursor.next(); item !== null; item = cursor.next())
    if (item !== undefined) items.push(copy(item));
  return items;
}

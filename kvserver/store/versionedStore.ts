import type { Range } from "../../proto/keyValue.js";

/**
 * One version of a key. Its bytes are views that are valid until the next call that changes the store
 * or moves the cursor that returned them.
 */
export interface Version {
  readonly key: Uint8Array;
  readonly value: Uint8Array;
  readonly createRevision: number;
  readonly modRevision: number;
  /** Counts the writes of the key since its creation from 1 on. 0: this "version" is a deletion. */
  readonly version: number;
  /** The number of the key's lease in `Leases`, or 0. Only of versions that are not outdated. */
  readonly lease: number;
}

export interface Change {
  /** What the key became. Its `version` is 0, and its value empty, after a deletion. */
  readonly now: Version;
  /** What the key was before, or null. Null also when the history holds no older version any more. */
  readonly before: Version | null;
}

/** What each change costs in the history, beside the key and the replaced value. */
export const changeOverheadBytes = 64;

/** Reads one after the other. */
export interface Cursor<Item> {
  /** Null at the end. Undefined after much work without a result: call again in another turn. */
  next(): Item | null | undefined;
}

/**
 * Is told which keys have a lease. `node` is the key's number, from 1 on, while the key exists. Nothing is
 * told when a key is written and keeps its lease. The listener may call no method of the store but
 * `keyOfNode`.
 */
export interface LeaseListener {
  attached(lease: number, node: number, createRevision: number): void;
  detached(lease: number, node: number): void;
}

/**
 * The data of the key-value store: an ordered map that remembers its last changes.
 *
 * The store has a revision. All changes between two calls of `commit` get the next revision. The history
 * holds the replaced and deleted versions of the last revisions. `floor` is the oldest revision that it
 * can still show.
 *
 * The history is bounded by `replicated.maxHistoryBytes`. Each change counts with its key, the value that
 * it replaced, and `changeOverheadBytes`. `commit` drops the oldest revisions until the rest fits, but
 * never the changes of the newest revision. So replicas with the same log have the same floor.
 */
export interface VersionedStore {
  /** The revision of the last `commit`; 1 for a new store. */
  readonly revision: number;
  /** The oldest revision that `at` and `range` can read. */
  readonly floor: number;
  /** The oldest revision that `changes` can read. It is below `floor` after a `forget`. */
  readonly changesFloor: number;
  /** Keys. */
  readonly size: number;
  /** Bytes of all keys and values, without the history. */
  readonly bytes: number;
  /** As `bytes`, but of the history. */
  readonly historyBytes: number;

  /** The newest value, changes that are not committed yet included; undefined for a missing key. */
  peek(key: Uint8Array): Uint8Array | undefined;
  /** As `peek`, with everything that is known of the version. */
  newest(key: Uint8Array): Version | undefined;
  /** The key as it was at `revision`, which must be from `floor` to `revision`. */
  at(key: Uint8Array, revision: number): Version | undefined;
  /** The keys of a range as they were at `revision`, in order. May be read while the store changes, as long as `revision >= floor`. */
  range(range: Range, revision: number, reverse?: boolean): Cursor<Version>;
  /** How many keys a range has now; null if there are more than `maxKeys`. */
  countNow(range: Range, maxKeys: number): number | null;
  /** The committed changes after `revision`, which must be at least `changesFloor`, in order. May be read while the store changes. */
  changes(revision: number): Cursor<Change>;

  /** @param lease the number of the key's lease, 0 for none. */
  put(key: Uint8Array, value: Uint8Array, lease?: number): void;
  /** False, and nothing has changed, when the value would be longer than `maxValueBytes`. The key keeps its lease. */
  append(key: Uint8Array, tail: Uint8Array, maxValueBytes: number): boolean;
  /** True when the key was there. */
  delete(key: Uint8Array): boolean;
  /**
   * Begins to count. Before this call the store has no history, its revision stays 1, and every key
   * has the version 1, created and modified at revision 1. Safe to repeat.
   */
  countRevisions(): void;
  /** Makes the revisions before this one unreadable. The changes stay for those who are reading them. */
  forget(revision: number): void;
  /** Ends the changes of one revision. Returns the store's revision, which grows only if something has changed. */
  commit(): number;

  /** The key of a node that `LeaseListener` was told of. */
  keyOfNode(node: number): Uint8Array;
}

/**
 * The oldest revision that a new watch can report. The changes of the floor itself are there only if the revisions
 * before it were forgotten.
 */
export function oldestChange({
  floor,
  changesFloor,
}: Pick<VersionedStore, "floor" | "changesFloor">): number {
  return floor > changesFloor ? floor : floor + 1;
}

/** The store at one moment, to be read while it changes. */
export interface StoreCapture {
  readonly revision: number;
  readonly floor: number;
  readonly pairCount: number;
  readonly changeCount: number;
  /**
   * The changes after `floor`, in order. Read them before the pairs: the history keeps the memory of those
   * that were not read yet.
   */
  readonly changes: Cursor<Change>;
  /** The keys with their newest versions, in order. */
  readonly pairs: Cursor<Version>;
  /** Frees what only the capture needs. Safe to repeat. */
  close(): void;
}

/**
 * What snapshots need. To restore a store: `restoreHistory`, then `restoreChange` for each change, then
 * `restorePair` for each pair.
 */
export interface CapturedStore extends VersionedStore {
  /**
   * @param withHistory false: without changes, so that `floor` is the present revision.
   * @throws Error when another capture is open.
   */
  capture(withHistory?: boolean): StoreCapture;
  restoreHistory(floor: number, revision: number): void;
  /** Needs only three fields of `change.now`: the key, `modRevision`, and `version`, which is 0 for a deletion. */
  restoreChange(change: Change): void;
  /** False when the store has the key already. */
  restorePair(pair: Version): boolean;
}

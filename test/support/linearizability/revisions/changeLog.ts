/** The changes that the replicas applied at each revision: the ground truth for the checkers. */

import type { Version, VersionedStore } from "../../../../kvserver/mvcc/versionedStore.js";
import { equalBytes, toLatin1, noBytes } from "../../../../lib/bytes.js";
import type { Range } from "../../../../proto/keyValue.js";
import { isInRange, drainCursor } from "../../modelStore.js";
import { showBytes } from "../explain.js";
import { HistoryError } from "../operation.js";

/** An existing key and its value. */
export interface Item {
  readonly key: Uint8Array;
  readonly value: Uint8Array;
  readonly createRevision: number;
  readonly modRevision: number;
  readonly version: number;
  /** The key's lease ID; empty for a per-key TTL, null if the key does not expire. */
  readonly lease: Uint8Array | null;
}

/** The store's contents at one revision, indexed by the key in latin1, which preserves byte order. */
export type State = ReadonlyMap<string, Item>;

/** A change of one key. */
export interface LoggedChange {
  readonly key: Uint8Array;
  readonly before: Item | undefined;
  /** Undefined after a deletion. */
  readonly now: Item | undefined;
}

/** The subset of `KvStateMachine` that the log uses. */
export interface Replica {
  readonly data: Pick<VersionedStore, "revision" | "floor" | "changes">;
  readonly leases: { getId(lease: number): Uint8Array };
}

export class ChangeLog {
  /** The highest revision that a replica has compacted. */
  floor = 0;
  /** Changes per revision, starting at revision 2. */
  readonly #revisions: (readonly LoggedChange[])[] = [];
  readonly #newest = new Map<string, Item>();
  readonly #followed = new WeakMap<Replica["data"], number>();

  /** The latest revision. */
  get revision(): number {
    return this.#revisions.length + 1;
  }

  /**
   * Records new revisions of `replica`, and verifies known ones against the other replicas. Call this after each
   * applied log entry and after each snapshot restore.
   * @throws HistoryError with DIVERGED.
   */
  follow(replica: Replica): void {
    const { data } = replica;
    const from = Math.max(this.#followed.get(data) ?? 1, data.floor);
    this.#followed.set(data, data.revision);
    this.floor = Math.max(this.floor, data.floor);
    for (const [revision, changes] of revisionsOf(replica, from)) {
      if (revision <= this.revision) this.#compare(revision, changes);
      else this.#add(revision, changes);
    }
  }

  /** The changes of one revision, in order. */
  changesOf(revision: number): readonly LoggedChange[] {
    return this.#revisions[revision - 2] ?? [];
  }

  stateAt(revision: number): Map<string, Item> {
    const state = new Map<string, Item>();
    for (let at = 2; at <= revision; at++) applyChanges(state, this.changesOf(at));
    return state;
  }

  #add(revision: number, changes: readonly LoggedChange[]): void {
    if (revision !== this.revision + 1)
      throw diverged(`revision ${revision} follows ${this.revision}`);
    for (const change of changes) {
      if (!isSame(change.before, this.#newest.get(toLatin1(change.key)))) {
        const key = showBytes(change.key);
        throw diverged(`revision ${revision} replaced the wrong version of ${key}`);
      }
      applyChanges(this.#newest, [change]);
    }
    this.#revisions.push(changes);
  }

  #compare(revision: number, changes: readonly LoggedChange[]): void {
    const known = this.changesOf(revision);
    const isKnown = ({ key, now, before }: LoggedChange, at: number): boolean => {
      const other = known[at]!;
      return equalBytes(key, other.key) && isSame(now, other.now) && isSame(before, other.before);
    };
    if (changes.length === known.length && changes.every(isKnown)) return;
    const keys = changes.map(({ key }) => showBytes(key)).join(", ");
    throw diverged(`two replicas differ at revision ${revision}, which changed ${keys}`);
  }
}

/** Mutates `state`. */
export function applyChanges(state: Map<string, Item>, changes: readonly LoggedChange[]): void {
  for (const { key, now } of changes) {
    if (now === undefined) state.delete(toLatin1(key));
    else state.set(toLatin1(key), now);
  }
}

/** Returns the items in `range`, in key order. */
export function findItems(state: State, range: Range): Item[] {
  if (range.end.length === 0) return [state.get(toLatin1(range.key)) ?? []].flat();
  const items = [...state.values()].filter(({ key }) => isInRange(key, range));
  return items.sort((a, b) => Buffer.compare(a.key, b.key));
}

/** Copies the data, because a stored version only holds views. */
function itemOf(stored: Version, leases: Replica["leases"]): Item {
  const { key, value, createRevision, modRevision, version, lease } = stored;
  return {
    key: Uint8Array.from(key),
    value: Uint8Array.from(value),
    createRevision,
    modRevision,
    version,
    lease: lease === 0 ? null : Uint8Array.from(leases.getId(lease)),
  };
}

/** Ignores the lease, because the lease number in a superseded version may have been reused. */
export function isSame(a: Item | undefined, b: Item | undefined): boolean {
  if (a === b) return true;
  return (
    a?.createRevision === b?.createRevision &&
    a?.modRevision === b?.modRevision &&
    a?.version === b?.version &&
    equalBytes(a?.value ?? noBytes, b?.value ?? noBytes)
  );
}

/** The changes after the revision `from`, grouped by their revision. */
function revisionsOf({ data, leases }: Replica, from: number): Map<number, LoggedChange[]> {
  const revisions = new Map<number, LoggedChange[]>();
  drainCursor(data.changes(from), ({ now, before }) => {
    const change = {
      key: Uint8Array.from(now.key),
      before: before === null ? undefined : itemOf(before, leases),
      now: now.version === 0 ? undefined : itemOf(now, leases),
    };
    const together = revisions.get(now.modRevision);
    if (together === undefined) revisions.set(now.modRevision, [change]);
    else together.push(change);
  });
  return revisions;
}

function diverged(detail: string): HistoryError {
  return new HistoryError("DIVERGED", detail);
}

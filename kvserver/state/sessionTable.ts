import { copyIntoLarger, noBytes, toLatin1 } from "../../lib/bytes.js";
import type { PackedOutcome } from "./packedOutcome.js";

const minSlots = 16;

/** A session as stored in a snapshot. */
export interface SessionRecord {
  /** The owner's name, or empty if the session has none. */
  readonly owner: Uint8Array;
  readonly clientId: Uint8Array;
  /** Whether the client has called OpenSession. */
  readonly opened: boolean;
  /** The client has finished all requests with lower IDs. */
  readonly floor: number;
  /** Time of the last request, in log time. */
  readonly lastActiveMs: number;
  /**
   * Outcomes of the requests from `floor` on, with 0 for one that was skipped. There are no trailing zeros.
   */
  readonly outcomes: readonly PackedOutcome[];
}

/** The sessions that have the same owner. */
export interface SessionOwner {
  readonly name: Uint8Array;
  /** The sentinel slot of the owner's LRU list. */
  readonly sentinel: number;
  sessions: number;
  /** Number of outcomes in the owner's sessions. Maintained by `Sessions`. */
  outcomes: number;
}

/** Circular doubly linked lists of slots. Each list has a sentinel slot, which is followed by the oldest one. */
class LruLists {
  older = new Int32Array(minSlots);
  newer = new Int32Array(minSlots);

  /** Links the slot to itself. */
  init(slot: number): void {
    this.older[slot] = slot;
    this.newer[slot] = slot;
  }

  /** Moves `slot` to the most recently used end of the list headed by `sentinel`. */
  touch(slot: number, sentinel: number): void {
    const newest = this.older[sentinel]!;
    if (newest === slot) return;
    this.unlink(slot);
    this.newer[newest] = slot;
    this.older[slot] = newest;
    this.newer[slot] = sentinel;
    this.older[sentinel] = slot;
  }

  /** A no-op for a slot that is linked to itself. */
  unlink(slot: number): void {
    const older = this.older[slot]!;
    const newer = this.newer[slot]!;
    this.newer[older] = newer;
    this.older[newer] = older;
  }

  grow(slots: number): void {
    this.older = copyIntoLarger(this.older, new Int32Array(slots));
    this.newer = copyIntoLarger(this.newer, new Int32Array(slots));
  }
}

/**
 * Column-oriented session storage. Each session is in two LRU lists: the global one, whose sentinel is slot 0, and its
 * owner's. Touching a session allocates nothing, and copying the table takes only a few array copies.
 */
export class SessionTable {
  #openedFlags = new Uint8Array(minSlots);
  #floors = new Float64Array(minSlots);
  #outcomeCounts = new Int32Array(minSlots);
  #lastActiveTimesMs = new Float64Array(minSlots);
  readonly #globalList = new LruLists();
  readonly #ownerLists = new LruLists();
  /** The owners that have at least one session. */
  readonly #ownersByName = new Map<string, SessionOwner>();
  #owners: (SessionOwner | null)[] = [null];
  #clientIds: Uint8Array[] = [noBytes];
  /** These arrays are only appended to, so a copy of the table can share them: it has its own `#outcomeCounts`. */
  #outcomes: PackedOutcome[][] = [[]];
  #slotsFree: number[] = [];
  #count = 0;

  get size(): number {
    return this.#count;
  }

  /** The slot of the least recently active session, or 0. */
  get oldest(): number {
    return this.#globalList.newer[0]!;
  }

  /** The owners that have sessions. The order differs between replicas. */
  owners(): Iterable<SessionOwner> {
    return this.#ownersByName.values();
  }

  /** Returns the slot of the owner's least recently active session. */
  findOldest({ sentinel }: SessionOwner): number {
    return this.#ownerLists.newer[sentinel]!;
  }

  /** Allocates a slot. The caller must initialize its fields and link it with `touch`. */
  create(owner: Uint8Array, clientId: Uint8Array, opened: boolean): number {
    const slot = this.#allocate();
    this.#clientIds[slot] = clientId;
    this.#openedFlags[slot] = opened ? 1 : 0;
    this.#addToOwner(slot, owner);
    this.#count++;
    return slot;
  }

  destroy(slot: number): void {
    this.#globalList.unlink(slot);
    this.#removeFromOwner(slot);
    this.#clientIds[slot] = noBytes;
    this.#outcomes[slot] = [];
    this.#slotsFree.push(slot);
    this.#count--;
  }

  /** Makes the session the most recently active one. */
  touch(slot: number, timeMs: number): void {
    this.#lastActiveTimesMs[slot] = timeMs;
    this.#globalList.touch(slot, 0);
    this.#ownerLists.touch(slot, this.owner(slot).sentinel);
  }

  owner(slot: number): SessionOwner {
    return this.#owners[slot]!;
  }

  /** The caller must link the session again with `touch`. */
  setOwner(slot: number, name: Uint8Array): void {
    this.#removeFromOwner(slot);
    this.#addToOwner(slot, name);
  }

  clientId(slot: number): Uint8Array {
    return this.#clientIds[slot]!;
  }

  isOpened(slot: number): boolean {
    return this.#openedFlags[slot] === 1;
  }

  lastActiveMs(slot: number): number {
    return this.#lastActiveTimesMs[slot]!;
  }

  /** The client has finished all requests below this ID, so their outcomes have been discarded. */
  floor(slot: number): number {
    return this.#floors[slot]!;
  }

  /** Discards the outcomes below `id`, which must not be below the current floor. */
  raiseFloor(slot: number, id: number): void {
    const kept = this.outcomes(slot).slice(id - this.floor(slot));
    this.#floors[slot] = id;
    this.#outcomes[slot] = kept;
    this.#outcomeCounts[slot] = kept.length;
  }

  /** See `SessionRecord.outcomes`. */
  outcomes(slot: number): readonly PackedOutcome[] {
    return this.#outcomes[slot]!;
  }

  /** @param id must exceed every ID that has an outcome. */
  addOutcome(slot: number, id: number, outcome: PackedOutcome): void {
    const outcomes = this.#outcomes[slot]!;
    while (outcomes.length < id - this.floor(slot)) outcomes.push(0);
    this.#outcomeCounts[slot] = outcomes.push(outcome);
  }

  /** Returns a copy for `records`, which later changes don't affect. */
  copy(): SessionTable {
    const copy = new SessionTable();
    const slots = this.#clientIds.length;
    copy.#openedFlags = this.#openedFlags.slice(0, slots);
    copy.#floors = this.#floors.slice(0, slots);
    copy.#outcomeCounts = this.#outcomeCounts.slice(0, slots);
    copy.#lastActiveTimesMs = this.#lastActiveTimesMs.slice(0, slots);
    copy.#globalList.newer = this.#globalList.newer.slice(0, slots);
    copy.#owners = this.#owners.slice();
    copy.#clientIds = this.#clientIds.slice();
    copy.#outcomes = this.#outcomes.slice();
    copy.#count = this.#count;
    return copy;
  }

  /** Yields the sessions, least recently active first. */
  *records(): Generator<SessionRecord, void, undefined> {
    for (let slot = this.oldest; slot !== 0; slot = this.#globalList.newer[slot]!) {
      yield {
        owner: this.owner(slot).name,
        clientId: this.clientId(slot),
        opened: this.isOpened(slot),
        floor: this.floor(slot),
        lastActiveMs: this.lastActiveMs(slot),
        outcomes: this.outcomes(slot).slice(0, this.#outcomeCounts[slot]),
      };
    }
  }

  #allocate(): number {
    const slot = this.#slotsFree.pop() ?? this.#clientIds.length;
    if (slot === this.#openedFlags.length) this.#grow();
    this.#clientIds[slot] = noBytes;
    this.#floors[slot] = 0;
    this.#outcomeCounts[slot] = 0;
    this.#outcomes[slot] = [];
    this.#owners[slot] = null;
    this.#globalList.init(slot);
    this.#ownerLists.init(slot);
    return slot;
  }

  #addToOwner(slot: number, name: Uint8Array): void {
    const key = toLatin1(name);
    let owner = this.#ownersByName.get(key);
    if (owner === undefined) {
      owner = { name: new Uint8Array(name), sentinel: this.#allocate(), sessions: 0, outcomes: 0 };
      this.#ownersByName.set(key, owner);
    }
    owner.sessions++;
    this.#owners[slot] = owner;
  }

  #removeFromOwner(slot: number): void {
    const owner = this.owner(slot);
    this.#ownerLists.unlink(slot);
    this.#ownerLists.init(slot);
    if (--owner.sessions > 0) return;
    this.#ownersByName.delete(toLatin1(owner.name));
    this.#slotsFree.push(owner.sentinel);
  }

  #grow(): void {
    const slots = this.#openedFlags.length * 2;
    this.#openedFlags = copyIntoLarger(this.#openedFlags, new Uint8Array(slots));
    this.#floors = copyIntoLarger(this.#floors, new Float64Array(slots));
    this.#outcomeCounts = copyIntoLarger(this.#outcomeCounts, new Int32Array(slots));
    this.#lastActiveTimesMs = copyIntoLarger(this.#lastActiveTimesMs, new Float64Array(slots));
    this.#globalList.grow(slots);
    this.#ownerLists.grow(slots);
  }
}

import { copyIntoLarger, noBytes } from "../../lib/bytes.js";
import type { OutcomeWindow } from "./outcomeWindow.js";
import type { PackedOutcome } from "./packedOutcome.js";

const minSlots = 16;

/** A session as stored in a snapshot. */
export interface SessionRecord {
  readonly clientId: Uint8Array;
  /** Whether the client has called OpenSession. */
  readonly opened: boolean;
  /** The client has finished all requests with lower IDs. */
  readonly floor: number;
  /** Time of the last request, in log time. */
  readonly lastActiveMs: number;
  /**
   * Outcomes of the requests from `floor` on, with 0 for one that has not been applied. There are no trailing zeros.
   */
  readonly outcomes: readonly PackedOutcome[];
}

/**
 * Column-oriented session storage with an LRU list. Touching a session allocates nothing, and copying the table takes
 * only a few array copies. Slot 0 is the list's sentinel.
 */
export class SessionTable {
  #openedFlags = new Uint8Array(minSlots);
  #floors = new Float64Array(minSlots);
  #floorOutcomes = new Float64Array(minSlots);
  #lastActiveTimesMs = new Float64Array(minSlots);
  #older = new Int32Array(minSlots);
  #newer = new Int32Array(minSlots);
  #clientIds: Uint8Array[] = [noBytes];
  #outcomeWindows: (OutcomeWindow | null)[] = [null];
  #slotsFree: number[] = [];
  #count = 0;

  get size(): number {
    return this.#count;
  }

  /** The slot of the least recently active session, or 0. */
  get oldest(): number {
    return this.#newer[0]!;
  }

  /** Allocates a slot. The caller must initialize its fields and link it with `touch`. */
  create(clientId: Uint8Array, opened: boolean): number {
    const slot = this.#slotsFree.pop() ?? this.#clientIds.length;
    if (slot === this.#openedFlags.length) this.#grow();
    this.#clientIds[slot] = clientId;
    this.#openedFlags[slot] = opened ? 1 : 0;
    this.#floorOutcomes[slot] = 0;
    this.#outcomeWindows[slot] = null;
    this.#older[slot] = slot;
    this.#newer[slot] = slot;
    this.#count++;
    return slot;
  }

  destroy(slot: number): void {
    this.#unlink(slot);
    this.#clientIds[slot] = noBytes;
    this.#floorOutcomes[slot] = 0;
    this.#outcomeWindows[slot] = null;
    this.#slotsFree.push(slot);
    this.#count--;
  }

  /** Makes the session the most recently active one. */
  touch(slot: number, timeMs: number): void {
    this.#lastActiveTimesMs[slot] = timeMs;
    const newest = this.#older[0]!;
    if (newest === slot) return;
    this.#unlink(slot);
    this.#newer[newest] = slot;
    this.#older[slot] = newest;
    this.#newer[slot] = 0;
    this.#older[0] = slot;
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

  /** Returns the slots of all sessions with this floor. Takes about 0.1 ms for 100,000 sessions. */
  findByFloor(id: number): number[] {
    const floors = this.#floors.subarray(0, this.#clientIds.length);
    const slots = [];
    for (let slot = floors.indexOf(id); slot >= 0; slot = floors.indexOf(id, slot + 1))
      if (this.clientId(slot).length > 0) slots.push(slot);
    return slots;
  }

  setFloor(slot: number, id: number): void {
    this.#floors[slot] = id;
  }

  /** The outcome of request `floor`, or 0 if it has not been applied. */
  floorOutcome(slot: number): PackedOutcome {
    return this.#floorOutcomes[slot]!;
  }

  setFloorOutcome(slot: number, outcome: PackedOutcome): void {
    this.#floorOutcomes[slot] = outcome;
  }

  /**
   * Outcomes of the requests after `floor`. Null for a client with one request in flight, so most sessions need no
   * allocation of their own.
   */
  laterOutcomes(slot: number): OutcomeWindow | null {
    return this.#outcomeWindows[slot]!;
  }

  setLaterOutcomes(slot: number, window: OutcomeWindow | null): void {
    this.#outcomeWindows[slot] = window;
  }

  /** Returns a read-only copy that shares the outcome windows with the original. */
  copy(): SessionTable {
    const copy = new SessionTable();
    const slots = this.#clientIds.length;
    copy.#openedFlags = this.#openedFlags.slice(0, slots);
    copy.#floors = this.#floors.slice(0, slots);
    copy.#floorOutcomes = this.#floorOutcomes.slice(0, slots);
    copy.#lastActiveTimesMs = this.#lastActiveTimesMs.slice(0, slots);
    copy.#newer = this.#newer.slice(0, slots);
    copy.#clientIds = this.#clientIds.slice();
    copy.#outcomeWindows = this.#outcomeWindows.slice();
    copy.#count = this.#count;
    return copy;
  }

  /** Yields the sessions, least recently active first. */
  *records(): Generator<SessionRecord, void, undefined> {
    for (let slot = this.oldest; slot !== 0; slot = this.#newer[slot]!) {
      yield {
        clientId: this.clientId(slot),
        opened: this.isOpened(slot),
        floor: this.floor(slot),
        lastActiveMs: this.lastActiveMs(slot),
        outcomes: this.#outcomes(slot),
      };
    }
  }

  #outcomes(slot: number): PackedOutcome[] {
    const floor = this.floor(slot);
    const later = this.laterOutcomes(slot);
    const first = this.floorOutcome(slot);
    if (later === null || later.span === 0) return first === 0 ? [] : [first];
    const outcomes = [first];
    for (let i = 1; i <= later.span; i++) outcomes.push(later.get(floor + i));
    return outcomes;
  }

  /** A no-op for a new slot, which is linked to itself. */
  #unlink(slot: number): void {
    const older = this.#older[slot]!;
    const newer = this.#newer[slot]!;
    this.#newer[older] = newer;
    this.#older[newer] = older;
  }

  #grow(): void {
    const slots = this.#openedFlags.length * 2;
    this.#openedFlags = copyIntoLarger(this.#openedFlags, new Uint8Array(slots));
    this.#floors = copyIntoLarger(this.#floors, new Float64Array(slots));
    this.#floorOutcomes = copyIntoLarger(this.#floorOutcomes, new Float64Array(slots));
    this.#lastActiveTimesMs = copyIntoLarger(this.#lastActiveTimesMs, new Float64Array(slots));
    this.#older = copyIntoLarger(this.#older, new Int32Array(slots));
    this.#newer = copyIntoLarger(this.#newer, new Int32Array(slots));
  }
}

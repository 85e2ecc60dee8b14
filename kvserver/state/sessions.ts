import { compareBytes, equalBytes, noBytes } from "../../lib/bytes.js";
import { Outcome } from "../../proto/keyValue.js";
import { replicated } from "../../proto/limits.js";
import { ByteHash } from "../mvcc/byteHash.js";
import { HashIndex } from "../mvcc/hashIndex.js";
import { packOutcome, type PackedOutcome } from "./packedOutcome.js";
import { SessionTable, type SessionOwner, type SessionRecord } from "./sessionTable.js";

/** The session limits from `replicated`. */
export interface SessionLimits {
  readonly maxSessions: number;
  readonly maxSessionIdleMs: number;
  readonly maxSessionWindow: number;
  readonly maxSessionOutcomes: number;
  readonly maxSessionDropsPerCommand: number;
  readonly maxClientIdBytes: number;
}

/** Placeholder outcome for a request that the client has already finished, and whose reply it will ignore. */
const finished: PackedOutcome = packOutcome(Outcome.ok, 0);
const sessionExpired: PackedOutcome = packOutcome(Outcome.sessionExpired, 0);
/** The outcome of a request that a later one has overtaken: its session can no longer apply it. */
const skipped = sessionExpired;

/**
 * Client sessions, which record request outcomes for deduplication (Raft dissertation §6.3). They are derived
 * only from the log, so all replicas have the same sessions in the same LRU order.
 *
 * A request is applied only if its ID exceeds that of every request that its session has applied, as with the
 * original's `clientLastSeq`. A delayed request therefore takes effect either in order or not at all. In an opened
 * session, each request also names the first ID of its batch. The client has finished all earlier ones, so their
 * outcomes are discarded.
 *
 *     id    1 2 3 4 | 5* 6* 7 8 9* | 10 11 ...      | floor + maxSessionWindow
 *           finished| floor        | may be applied \ rejected from here
 *                     (* applied; 7 and 8 were skipped, and will never be)
 *
 * A client that opens no session, such as a C++ clerk, gets an implicit one. It has one request in flight, and
 * its `floor` is its last request ID. Requests without a client ID are not deduplicated.
 *
 * Client IDs are scoped by `owner`, which follows from the credential in each entry, so the same ID from another user names
 * another session. The owner is empty while access control is disabled. So that retries are still deduplicated when it
 * is switched on or off, the first user to use an ownerless session takes it over, and an ownerless request may use any
 * session.
 */
export class Sessions {
  readonly #limits: SessionLimits;
  readonly #table = new SessionTable();
  readonly #index = new HashIndex();
  readonly #hasher = new ByteHash();
  #clockMs = 0;
  /** Number of outcomes in all sessions. */
  #outcomes = 0;
  /** Session slot and request ID of the last admitted request. */
  #admittedSlot = 0;
  #admittedId = 0;

  constructor(limits: SessionLimits = replicated) {
    this.#limits = limits;
  }

  get size(): number {
    return this.#table.size;
  }

  /** The log clock: the latest timestamp of any applied entry. */
  get logTimeMs(): number {
    return this.#clockMs;
  }

  /** Call this before applying an entry. Expires idle sessions. */
  advanceClock(logTimeMs: number): void {
    if (logTimeMs <= this.#clockMs) return;
    this.#clockMs = logTimeMs;
    for (let drops = 0; drops < this.#limits.maxSessionDropsPerCommand; drops++) {
      const oldest = this.#table.oldest;
      if (oldest === 0) return;
      if (this.#clockMs - this.#table.lastActiveMs(oldest) <= this.#limits.maxSessionIdleMs) return;
      this.#drop(oldest);
    }
  }

  /** Opens a session. Idempotent. */
  open(clientId: Uint8Array, owner = noBytes): Outcome {
    if (clientId.length === 0 || clientId.length > this.#limits.maxClientIdBytes) {
      return Outcome.sessionExpired;
    }
    const slot = this.#acquire(clientId, owner);
    if (slot !== 0 && this.#table.isOpened(slot)) {
      this.#table.touch(slot, this.#clockMs);
      return Outcome.ok;
    }
    if (slot !== 0) this.#drop(slot);
    this.#create(clientId, owner, true, 1);
    return Outcome.ok;
  }

  close(clientId: Uint8Array, owner = noBytes): Outcome {
    const slot = this.#find(clientId, owner);
    if (slot !== 0) this.#drop(slot);
    return Outcome.ok;
  }

  /**
   * Deduplicates a request. Returns null if it is new, in which case the caller must apply it and call `record`.
   * Otherwise returns the outcome to reply with.
   */
  admit(
    clientId: Uint8Array,
    requestId: number,
    firstUnfinished: number,
    owner = noBytes,
  ): PackedOutcome | null {
    this.#admittedSlot = 0;
    if (clientId.length === 0 && firstUnfinished === 0) return null;
    if (clientId.length > this.#limits.maxClientIdBytes) return sessionExpired;
    const slot = this.#acquire(clientId, owner);
    if (slot !== 0 && this.#table.isOpened(slot)) {
      return this.#admitOpened(slot, requestId, firstUnfinished);
    }
    if (firstUnfinished > 0) return sessionExpired;
    return this.#admitUnopened(
      slot === 0 ? this.#create(clientId, owner, false, requestId) : slot,
      requestId,
    );
  }

  /** Stores the outcome of the last admitted request, to be returned for retries. */
  record(outcome: PackedOutcome): void {
    const slot = this.#admittedSlot;
    if (slot === 0) return;
    const table = this.#table;
    const before = table.outcomes(slot).length;
    table.addOutcome(slot, this.#admittedId, outcome);
    this.#countOutcomes(slot, table.outcomes(slot).length - before);
  }

  /** Evicts sessions while too many outcomes are cached. Call this after `record`. */
  dropExcess(): void {
    const { maxSessionOutcomes, maxSessionDropsPerCommand } = this.#limits;
    for (let drops = 0; drops < maxSessionDropsPerCommand; drops++) {
      if (this.#outcomes <= maxSessionOutcomes) return;
      this.#evict(({ outcomes }) => outcomes);
    }
  }

  /** Returns a request's recorded outcome, or null if it may still be applied. */
  lookup(
    clientId: Uint8Array,
    requestId: number,
    firstUnfinished: number,
    owner = noBytes,
  ): PackedOutcome | null {
    const slot = this.#find(clientId, owner);
    if (slot === 0 || (firstUnfinished > 0 && !this.#table.isOpened(slot))) return null;
    return this.#findOutcome(slot, requestId);
  }

  /**
   * Returns a point-in-time copy of all sessions, least recently active first, which later changes don't affect. Takes
   * about 1 ms for 100,000 sessions.
   */
  snapshot(): Iterable<SessionRecord> {
    return this.#table.copy().records();
  }

  /** Restores a session from a snapshot as the most recently active one. Returns false for a duplicate. */
  restore(record: SessionRecord): boolean {
    const { clientId, owner } = record;
    const known = this.#find(clientId, owner);
    if (known !== 0 && equalBytes(this.#table.owner(known).name, owner)) return false;
    const slot = this.#create(clientId, owner, record.opened, record.floor);
    this.#table.touch(slot, record.lastActiveMs);
    for (const [i, outcome] of record.outcomes.entries()) {
      this.#admittedSlot = slot;
      this.#admittedId = record.floor + i;
      if (outcome !== 0) this.record(outcome);
    }
    return true;
  }

  #admitOpened(slot: number, id: number, firstUnfinished: number): PackedOutcome | null {
    const floor = Math.max(firstUnfinished, this.#table.floor(slot));
    if (id >= floor + this.#limits.maxSessionWindow) return sessionExpired;
    this.#table.touch(slot, this.#clockMs);
    if (floor > this.#table.floor(slot)) this.#raiseFloor(slot, floor);
    return this.#outcomeOrAdmit(slot, id);
  }

  #admitUnopened(slot: number, id: number): PackedOutcome | null {
    this.#table.touch(slot, this.#clockMs);
    if (id > this.#table.floor(slot)) this.#raiseFloor(slot, id);
    return this.#outcomeOrAdmit(slot, id);
  }

  #outcomeOrAdmit(slot: number, id: number): PackedOutcome | null {
    const outcome = this.#findOutcome(slot, id);
    if (outcome !== null) return outcome;
    this.#admittedSlot = slot;
    this.#admittedId = id;
    return null;
  }

  #findOutcome(slot: number, id: number): PackedOutcome | null {
    const floor = this.#table.floor(slot);
    if (id < floor) return finished;
    const outcomes = this.#table.outcomes(slot);
    if (id - floor >= outcomes.length) return null;
    return outcomes[id - floor] || skipped;
  }

  #raiseFloor(slot: number, floor: number): void {
    const table = this.#table;
    const before = table.outcomes(slot).length;
    table.raiseFloor(slot, floor);
    this.#countOutcomes(slot, table.outcomes(slot).length - before);
  }

  /** Returns the slot of the session that `owner` may use under this client ID, or 0. */
  #find(clientId: Uint8Array, owner: Uint8Array): number {
    const table = this.#table;
    let found = 0;
    const hash = this.#hasher.hash(clientId);
    for (let slot = this.#index.first(hash); slot !== 0; slot = this.#index.next()) {
      if (!equalBytes(table.clientId(slot), clientId)) continue;
      const { name } = table.owner(slot);
      if (equalBytes(name, owner)) return slot;
      if (name.length > 0 && owner.length > 0) continue;
      // If several owners have this client ID, choose by name. The order of the index differs between replicas.
      if (found === 0 || compareBytes(name, table.owner(found).name) < 0) found = slot;
    }
    return found;
  }

  /** Like `#find`, but also assigns an ownerless session to `owner`. */
  #acquire(clientId: Uint8Array, owner: Uint8Array): number {
    const table = this.#table;
    const slot = this.#find(clientId, owner);
    if (slot === 0 || owner.length === 0 || table.owner(slot).name.length > 0) return slot;
    const count = table.outcomes(slot).length;
    this.#countOutcomes(slot, -count);
    table.setOwner(slot, owner);
    table.touch(slot, this.#clockMs);
    this.#countOutcomes(slot, count);
    return slot;
  }

  #countOutcomes(slot: number, change: number): void {
    this.#outcomes += change;
    this.#table.owner(slot).outcomes += change;
  }

  /**
   * Evicts the least recently active session of the owner with the highest usage, so that no user can displace one who
   * uses less. Ties are broken by name.
   */
  #evict(getUsage: (owner: SessionOwner) => number): void {
    let largest: SessionOwner | undefined;
    let maxUsage = -1;
    for (const owner of this.#table.owners()) {
      const usage = getUsage(owner);
      if (usage < maxUsage || (usage === maxUsage && compareBytes(owner.name, largest!.name) > 0))
        continue;
      largest = owner;
      maxUsage = usage;
    }
    this.#drop(this.#table.findOldest(largest!));
  }

  #create(clientId: Uint8Array, owner: Uint8Array, opened: boolean, floor: number): number {
    // The new session counts as 1.5, so that in a tie its own owner loses a session, rather than another user.
    if (this.#table.size >= this.#limits.maxSessions)
      this.#evict(({ name, sessions }) => sessions + (equalBytes(name, owner) ? 1.5 : 0));
    const slot = this.#table.create(owner, new Uint8Array(clientId), opened);
    this.#table.raiseFloor(slot, floor);
    this.#table.touch(slot, this.#clockMs);
    this.#index.add(this.#hasher.hash(clientId), slot);
    return slot;
  }

  #drop(slot: number): void {
    const table = this.#table;
    const clientId = table.clientId(slot);
    this.#index.remove(this.#hasher.hash(clientId), slot);
    this.#countOutcomes(slot, -table.outcomes(slot).length);
    table.destroy(slot);
  }
}

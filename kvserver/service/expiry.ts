import type { Environment } from "../../lib/environment.js";
import { promisedMs } from "../../proto/keyValue.js";
import { replicated } from "../../proto/limits.js";
import type { Raft } from "../../raft/raft.js";
import { encodeExpire } from "../op/entries.js";
import { DeadlineHeap } from "../state/deadlineHeap.js";
import type { Leases, SharedLeaseObserver } from "../state/leases.js";
import type { LogClock } from "./logClock.js";

export interface LeaseExpiryConfig {
  readonly raft: Pick<Raft, "start" | "status">;
  readonly environment: Environment;
  readonly clock: LogClock;
  readonly state: {
    readonly machine: { readonly leases: Leases; readonly logTimeMs: number };
    readonly lastApplied: number;
  };
}

/** The time between two looks for due leases, while there are any. */
const lookMs = 100;
/** While there are leases, the log gets a new time at least this often. */
const tickMs = 1000;
/**
 * When more keys are due than one entry may end, this many entries are on their way at the same time: followers
 * get the next entry while the leader applies the one before.
 */
const maxEntriesAhead = 2;

/**
 * The leader's side of leases: it decides when they end, and logs that.
 *
 * Private leases end when their deadline in the replicated state has passed. Shared leases can be renewed,
 * and the leader alone knows the renewals. So a new leader gives each shared lease two thirds of its time
 * to live, and no less than its deadline in the replicated state. Two thirds is what clients are promised
 * at each renewal.
 *
 * Time during which this process stood still does not count for shared leases, because their owners could
 * not renew them.
 */
export class LeaseExpiry implements SharedLeaseObserver {
  readonly #raft: LeaseExpiryConfig["raft"];
  readonly #environment: Environment;
  readonly #clock: LogClock;
  readonly #state: LeaseExpiryConfig["state"];
  /** The entry that must be applied before this leader begins. Infinity: this node does not lead. */
  #beginsAt = Infinity;
  /** Null before that. */
  #leases: Leases | null = null;
  /** The shared leases by the time at which they end, without those that a proposed entry names. */
  readonly #shared = new DeadlineHeap();
  /** The proposed entries that are not applied yet, at most `maxEntriesAhead`. */
  #proposed: number[] = [];
  /** The time of the last look for due leases. */
  #lookedMs = 0;
  #cancelLook: (() => void) | null = null;
  /** How long this process stood still. */
  #pausedMs = 0;
  /** See `hold`. The earliest comes first. */
  readonly #holds: number[] = [];

  constructor({ raft, environment, clock, state }: LeaseExpiryConfig) {
    this.#raft = raft;
    this.#environment = environment;
    this.#clock = clock;
    this.#state = state;
  }

  /** This node begins to lead, perhaps once more, or leads no longer. */
  roleChanged(leads: boolean): void {
    this.stop();
    // The log has all entries of earlier leaders, and the first one of this leader.
    if (leads) this.#beginsAt = this.#raft.status().lastLogIndex;
  }

  stop(): void {
    this.#cancelLook?.();
    this.#cancelLook = null;
    this.#beginsAt = Infinity;
    if (this.#leases !== null) this.#leases.observer = null;
    this.#leases = null;
  }

  /** Log entries were applied. */
  applied(): void {
    const leases = this.#leasesOfLeader();
    if (leases === null) return;
    if (this.#proposed.length > 0 && this.#state.lastApplied >= this.#proposed[0]!) {
      this.#proposed = this.#proposed.filter((index) => index > this.#state.lastApplied);
      // One entry may end only some of the leases that were due at the last look.
      const arePrivateDue = leases.nextPrivateMs <= this.#lookedMs;
      const entries = arePrivateDue ? maxEntriesAhead : 1;
      for (let left = entries - this.#proposed.length; left > 0; left--) this.#expire(leases);
    }
    const hasLeases = leases.privateCount > 0 || this.#shared.size > 0;
    if (this.#cancelLook !== null || !hasLeases) return;
    this.#lookedMs = this.#clock.timeMs;
    this.#lookLater();
  }

  /**
   * Renews shared leases, and returns for each how long it will live at least, also when another node
   * takes over; 0 for one that has ended. Null if this node does not lead.
   */
  renew(ids: readonly Uint8Array[]): number[] | null {
    const leases = this.#leasesOfLeader();
    if (leases === null) return null;
    const nowMs = this.#awakeNowMs();
    return ids.map((id) => {
      const lease = leases.find(id);
      if (lease === 0 || !this.#shared.has(lease)) return 0;
      const ttlMs = leases.ttlMs(lease);
      this.#shared.set(lease, nowMs + ttlMs);
      return promisedMs(ttlMs);
    });
  }

  /** As `renew`, but only says how long the leases will live without another renewal. */
  look(ids: readonly Uint8Array[]): number[] | null {
    const leases = this.#leasesOfLeader();
    if (leases === null) return null;
    return ids.map((id) => {
      const leftMs = this.leftMs(leases.find(id));
      return leftMs === null ? 0 : Math.max(1, Math.ceil(leftMs));
    });
  }

  /** How long a shared lease will live without another renewal; null if this node does not lead. */
  leftMs(lease: number): number | null {
    if (this.#leases === null || !this.#shared.has(lease)) return null;
    return this.#shared.deadlineMs(lease) - this.#awakeNowMs();
  }

  /**
   * From now on only those shared leases end that are due already, because renewals have arrived that wait
   * until it is certain that this node leads. Returns the function that ends the hold.
   */
  hold(): () => void {
    const sinceMs = this.#awakeNowMs();
    this.#holds.push(sinceMs);
    return () => void this.#holds.splice(this.#holds.indexOf(sinceMs), 1);
  }

  // --- called by `Leases`, about shared leases

  granted(lease: number): void {
    const leases = this.#leases!;
    const nowMs = this.#awakeNowMs();
    const deadlineMs = this.#awakeMs(leases.deadlineMs(lease));
    this.#shared.set(lease, Math.max(deadlineMs, nowMs + promisedMs(leases.ttlMs(lease))));
  }

  ended(lease: number): void {
    this.#shared.remove(lease);
  }

  // --- expiry

  /** Null until this node leads, and has applied all entries of earlier leaders. */
  #leasesOfLeader(): Leases | null {
    if (this.#leases === null && this.#state.lastApplied >= this.#beginsAt) this.#begin();
    return this.#leases;
  }

  #begin(): void {
    const { leases } = this.#state.machine;
    this.#leases = leases;
    this.#shared.clear();
    this.#proposed = [];
    this.#pausedMs = 0;
    for (const lease of leases.allShared()) this.granted(lease);
    leases.observer = this;
  }

  #lookLater(): void {
    this.#cancelLook = this.#environment.setTimer(lookMs, () => this.#look());
  }

  #look(): void {
    this.#notePause();
    this.#cancelLook = null;
    this.#lookedMs = this.#clock.timeMs;
    if (this.#proposed.length === 0) this.#expire(this.#leases!);
    this.applied();
  }

  /** Proposes the end of leases that were due at the last look, or a tick. */
  #expire(leases: Leases): void {
    const due = this.#takeDue(leases);
    const isTickDue = this.#lookedMs - this.#state.machine.logTimeMs >= tickMs;
    if (due.length === 0 && leases.nextPrivateMs > this.#lookedMs && !isTickDue) return;
    const ids = due.map((lease) => leases.idOf(lease));
    const { index } = this.#raft.start(encodeExpire(this.#clock.timeMs, ids));
    if (index > 0) this.#proposed.push(index);
    // The node takes no writes for now. The next look tries again, and renewals are possible until then.
    else for (const lease of due) this.#shared.set(lease, this.#awakeMs(this.#lookedMs));
  }

  /** Takes shared leases that were due at the last look, and have about as many keys as one entry may end. */
  #takeDue(leases: Leases): number[] {
    const untilMs = Math.min(this.#awakeMs(this.#lookedMs), this.#holds[0] ?? Infinity);
    const due: number[] = [];
    let work = 0;
    while (this.#shared.firstMs <= untilMs && work < replicated.maxExpiredKeysPerEntry) {
      const lease = this.#shared.first;
      this.#shared.remove(lease);
      due.push(lease);
      work += 1 + leases.keyCount(lease);
    }
    return due;
  }

  /** After a pause, renewals may arrive before the look that was due meanwhile. */
  #awakeNowMs(): number {
    this.#notePause();
    return this.#awakeMs(this.#clock.timeMs);
  }

  #notePause(): void {
    if (this.#cancelLook === null) return;
    const lateMs = this.#clock.timeMs - this.#lookedMs - lookMs;
    if (lateMs <= lookMs) return;
    this.#pausedMs += lateMs;
    this.#lookedMs += lateMs;
  }

  /** The log's time without the time during which this process stood still. */
  #awakeMs(timeMs: number): number {
    return timeMs - this.#pausedMs;
  }
}

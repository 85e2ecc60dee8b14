import type { Environment } from "../../lib/environment.js";
import { promisedMs } from "../../proto/keyValue.js";
import { replicated } from "../../proto/limits.js";
import type { Raft } from "../../raft/raft.js";
import { encodeExpire } from "../op/entries.js";
import { DeadlineHeap } from "../state/deadlineHeap.js";
import type { LeaseTable, SharedLeaseObserver } from "../state/leases.js";
import type { LogClock } from "./logClock.js";

export interface LeaseExpiryConfig {
  readonly raft: Pick<Raft, "start" | "status">;
  readonly environment: Environment;
  readonly clock: LogClock;
  readonly state: {
    readonly machine: { readonly leases: LeaseTable; readonly logTimeMs: number };
    readonly lastApplied: number;
  };
}

/** Interval between expiry checks while any lease exists. */
const checkIntervalMs = 100;
/** While any lease exists, the log clock is advanced at least this often. */
const tickMs = 1000;
/**
 * Maximum number of Expire entries in flight when more keys are due than one entry can expire. Pipelining lets
 * followers receive the next entry while the leader applies the previous one.
 */
const maxEntriesAhead = 2;

/**
 * Lease expiry on the leader: decides when leases expire and proposes the Expire entries.
 *
 * Private leases expire at their deadline in the replicated state. Shared leases can be renewed, and renewals are not
 * replicated. A new leader therefore gives each shared lease two thirds of its TTL, which is what each renewal
 * guarantees to the client, or until its replicated deadline if that is later.
 *
 * Time during which this process was paused does not count against shared leases, because their owners could not renew
 * them.
 */
export class LeaseExpiry implements SharedLeaseObserver {
  readonly #raft: LeaseExpiryConfig["raft"];
  readonly #environment: Environment;
  readonly #clock: LogClock;
  readonly #state: LeaseExpiryConfig["state"];
  /** Expiry starts once this index is applied. Infinity if this node is not the leader. */
  #beginsAt = Infinity;
  /** Null until expiry has started. */
  #leases: LeaseTable | null = null;
  /** Shared leases by deadline, excluding those whose expiry has already been proposed. */
  readonly #shared = new DeadlineHeap();
  /** Indexes of the Expire entries in flight, at most `maxEntriesAhead`. */
  #proposed: number[] = [];
  /** Log time of the last expiry check. */
  #lastCheckMs = 0;
  #cancelCheck: (() => void) | null = null;
  /** Total time for which this process was paused. */
  #pausedMs = 0;
  /** Start times of the active holds, earliest first (see `hold`). */
  readonly #holds: number[] = [];

  constructor({ raft, environment, clock, state }: LeaseExpiryConfig) {
    this.#raft = raft;
    this.#environment = environment;
    this.#clock = clock;
    this.#state = state;
  }

  /** Called when this node loses leadership or is elected, possibly for a consecutive term. */
  roleChanged(isLeader: boolean): void {
    this.stop();
    // At this point the log ends with this leader's first entry, after all entries from earlier terms.
    if (isLeader) this.#beginsAt = this.#raft.status().lastLogIndex;
  }

  stop(): void {
    this.#cancelCheck?.();
    this.#cancelCheck = null;
    this.#beginsAt = Infinity;
    if (this.#leases !== null) this.#leases.observer = null;
    this.#leases = null;
  }

  /** Called after a batch of log entries has been applied. */
  applied(): void {
    const leases = this.#leasesOfLeader();
    if (leases === null) return;
    if (this.#proposed.length > 0 && this.#state.lastApplied >= this.#proposed[0]!) {
      this.#proposed = this.#proposed.filter((index) => index > this.#state.lastApplied);
      // A single Expire entry may not have covered all leases that were due at the last check.
      const arePrivateDue = leases.nextPrivateMs <= this.#lastCheckMs;
      const entries = arePrivateDue ? maxEntriesAhead : 1;
      for (let left = entries - this.#proposed.length; left > 0; left--) this.#expire(leases);
    }
    const hasLeases = leases.privateCount > 0 || this.#shared.size > 0;
    if (this.#cancelCheck !== null || !hasLeases) return;
    this.#lastCheckMs = this.#clock.timeMs;
    this.#cancelCheck = this.#environment.setTimer(checkIntervalMs, () => this.#checkExpiry());
  }

  /**
   * Renews shared leases. Returns each one's guaranteed lifetime, which holds across a leader change, or 0 if it has
   * expired. Returns null if this node is not the leader.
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

  /** Like `renew`, but only reports the remaining lifetimes. */
  peek(ids: readonly Uint8Array[]): number[] | null {
    const leases = this.#leasesOfLeader();
    if (leases === null) return null;
    return ids.map((id) => {
      const leftMs = this.leftMs(leases.find(id));
      return leftMs === null ? 0 : Math.max(1, Math.ceil(leftMs));
    });
  }

  /** Returns a shared lease's remaining lifetime, or null if this node is not the leader. */
  leftMs(lease: number): number | null {
    if (this.#leases === null || !this.#shared.has(lease)) return null;
    return this.#shared.deadlineMs(lease) - this.#awakeNowMs();
  }

  /**
   * Suspends the expiry of shared leases that are not yet due, while renewals wait for leadership to be confirmed.
   * Returns a function that releases the hold.
   */
  hold(): () => void {
    const sinceMs = this.#awakeNowMs();
    this.#holds.push(sinceMs);
    return () => void this.#holds.splice(this.#holds.indexOf(sinceMs), 1);
  }

  // --- SharedLeaseObserver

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

  /** Returns null unless this node is the leader and has applied all entries from earlier terms. */
  #leasesOfLeader(): LeaseTable | null {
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

  #checkExpiry(): void {
    this.#notePause();
    this.#cancelCheck = null;
    this.#lastCheckMs = this.#clock.timeMs;
    if (this.#proposed.length === 0) this.#expire(this.#leases!);
    this.applied();
  }

  /** Proposes an Expire entry for the leases due at the last check, or an empty one to advance the log clock. */
  #expire(leases: LeaseTable): void {
    const due = this.#takeDue(leases);
    const isTickDue = this.#lastCheckMs - this.#state.machine.logTimeMs >= tickMs;
    if (due.length === 0 && leases.nextPrivateMs > this.#lastCheckMs && !isTickDue) return;
    const ids = due.map((lease) => leases.getId(lease));
    const { index } = this.#raft.start(encodeExpire(this.#clock.timeMs, ids));
    if (index > 0) this.#proposed.push(index);
    // The proposal was rejected. Requeue the leases for the next check; they can be renewed until then.
    else for (const lease of due) this.#shared.set(lease, this.#awakeMs(this.#lastCheckMs));
  }

  /** Dequeues the shared leases that were due at the last check, up to about `maxExpiredKeysPerEntry` keys. */
  #takeDue(leases: LeaseTable): number[] {
    const untilMs = Math.min(this.#awakeMs(this.#lastCheckMs), this.#holds[0] ?? Infinity);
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

  /** Returns the pause-adjusted time. Checks for a pause first, since renewals may precede the overdue timer. */
  #awakeNowMs(): number {
    this.#notePause();
    return this.#awakeMs(this.#clock.timeMs);
  }

  #notePause(): void {
    if (this.#cancelCheck === null) return;
    const lateMs = this.#clock.timeMs - this.#lastCheckMs - checkIntervalMs;
    if (lateMs <= checkIntervalMs) return;
    this.#pausedMs += lateMs;
    this.#lastCheckMs += lateMs;
  }

  /** Converts log time to a time that excludes pauses of this process. */
  #awakeMs(timeMs: number): number {
    return timeMs - this.#pausedMs;
  }
}

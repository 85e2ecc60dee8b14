import { toLatin1, noBytes } from "../../../lib/bytes.js";
import { OperationKind, Outcome, type KvOperation, type Txn } from "../../../proto/keyValue.js";
import type { Item, State } from "../../support/linearizability/revisions/changeLog.js";
import {
  applyTransaction,
  deleteLeased,
  type Effect,
} from "../../support/linearizability/revisions/transactionModel.js";

const { put, grant, revoke, compact } = OperationKind;

interface Pair {
  readonly value: string;
  readonly created: number;
  readonly modified: number;
  readonly version: number;
  /** The ID of a shared lease, or "". */
  readonly lease: string;
  /** The expiry time of the key's own TTL, or 0 if it has none. */
  readonly deadlineMs: number;
}

interface SharedLease {
  readonly ttlMs: number;
  readonly renewedMs: number;
}

/** Reference model of the state machine, covering transactions, leases and TTLs. */
export class StateModel {
  timeMs = 0;
  compactedRevision = 0;
  /** The state at each revision, starting at 1. */
  readonly #states: State[] = [new Map()];
  #leases: ReadonlyMap<string, SharedLease> = new Map();
  /** Expiry times for per-key TTLs. Entries for keys that no longer have a TTL are ignored. */
  #deadlines: ReadonlyMap<string, number> = new Map();

  get revision(): number {
    return this.#states.length;
  }

  get #state(): State {
    return this.#states.at(-1)!;
  }

  get pairs(): [string, Pair][] {
    const sorted = [...this.#state].toSorted(([a], [b]) => (a < b ? -1 : 1));
    return sorted.map(([name, item]) => [name, this.#pairOf(name, item)]);
  }

  get leases(): string[] {
    return [...this.#leases.keys()];
  }

  write(txn: Txn): Effect {
    const leases = new Map(this.#leases);
    const deadlines = new Map(this.#deadlines);
    let { compactedRevision } = this;
    const findRejection = (operation: KvOperation): Outcome | null => {
      const { kind, key, ttlMs, keepLease, number, read } = operation;
      if (kind === put && !keepLease) deadlines.set(toLatin1(key), this.timeMs + ttlMs);
      if (read !== null && read.revision > 0 && read.revision < this.compactedRevision)
        return Outcome.compacted;
      if (kind !== compact) return changeLeases(operation, leases, this.timeMs);
      if (number > this.revision) return Outcome.futureRevision;
      compactedRevision = Math.max(compactedRevision, number);
      return number <= this.compactedRevision ? Outcome.compacted : null;
    };
    const stateAt = (revision: number): State => this.#states[revision - 1]!;
    const context = { findRejection, stateAt };
    const effect = applyTransaction(txn, this.#state, this.revision + 1, context);
    if (effect.outcome > Outcome.comparedFalse) return effect;
    this.#leases = leases;
    this.#deadlines = deadlines;
    this.compactedRevision = compactedRevision;
    this.#become(effect.after);
    return effect;
  }

  renewAndExpire(ids: readonly string[], timeMs: number): void {
    this.timeMs = Math.max(this.timeMs, timeMs);
    const unexpired = [...this.#state].filter(([name, item]) => {
      const { deadlineMs } = this.#pairOf(name, item);
      return deadlineMs === 0 || deadlineMs > this.timeMs;
    });
    if (unexpired.length < this.#state.size) this.#become(new Map(unexpired));
    const state = new Map(this.#state);
    const leases = new Map(this.#leases);
    for (const [id, { ttlMs, renewedMs }] of this.#leases) {
      const fromMs = ids.includes(id) ? this.timeMs : renewedMs;
      leases.set(id, { ttlMs, renewedMs: fromMs });
      if (fromMs + ttlMs > this.timeMs) continue;
      leases.delete(id);
      deleteLeased(Buffer.from(id, "latin1"), state);
    }
    this.#leases = leases;
    this.#become(state.size === this.#state.size ? this.#state : state);
  }

  #become(state: State): void {
    if (state !== this.#state) this.#states.push(state);
  }

  #pairOf(name: string, item: Item): Pair {
    const hasOwnTime = item.lease !== null && item.lease.length === 0;
    return {
      value: toLatin1(item.value),
      created: item.createRevision,
      modified: item.modRevision,
      version: item.version,
      lease: toLatin1(item.lease ?? noBytes),
      deadlineMs: hasOwnTime ? this.#deadlines.get(name)! : 0,
    };
  }
}

/** Grants or revokes the operation's lease, or returns why the operation is rejected. */
function changeLeases(
  { kind, lease, ttlMs, mustExist }: KvOperation,
  leases: Map<string, SharedLease>,
  timeMs: number,
): Outcome | null {
  const id = toLatin1(lease);
  if (kind === revoke) return leases.delete(id) || !mustExist ? null : Outcome.leaseNotFound;
  if (kind !== grant) return id === "" || leases.has(id) ? null : Outcome.leaseNotFound;
  if (leases.has(id)) return Outcome.leaseExists;
  leases.set(id, { ttlMs, renewedMs: timeMs });
  return null;
}

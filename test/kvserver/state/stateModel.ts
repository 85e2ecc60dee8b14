import { toLatin1, noBytes } from "../../../lib/bytes.js";
import {
  OperationKind,
  Outcome,
  type KvOperation,
  type WriteRequest,
} from "../../../proto/keyValue.js";
import type { Item, State } from "../../linearizability/revisions/changeLog.js";
import {
  applyTransaction,
  deleteLeased,
  type RejectionCheck,
} from "../../linearizability/revisions/transactionModel.js";

const { put, append, add, grant, revoke } = OperationKind;
const writesOfKey: readonly OperationKind[] = [put, append, add];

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
  revision = 1;
  timeMs = 0;
  #state: State = new Map();
  #leases: ReadonlyMap<string, SharedLease> = new Map();
  /** Expiry times for per-key TTLs. Entries for keys that no longer have a TTL are ignored. */
  readonly #deadlines = new Map<string, number>();

  get pairs(): [string, Pair][] {
    const sorted = [...this.#state].toSorted(([a], [b]) => (a < b ? -1 : 1));
    return sorted.map(([name, item]) => [name, this.#pairOf(name, item)]);
  }

  get leases(): string[] {
    return [...this.#leases.keys()];
  }

  write(request: WriteRequest): Outcome {
    const leases = new Map(this.#leases);
    const getRejection: RejectionCheck = (operation, state, operations) =>
      checkLeases(operation, state, operations, leases, this.timeMs);
    const { outcome, after } = applyTransaction(
      request,
      this.#state,
      this.revision + 1,
      getRejection,
    );
    if (outcome !== Outcome.ok && outcome !== Outcome.comparedFalse) return outcome;
    const operations = outcome === Outcome.ok ? request.operations : request.otherwise;
    for (const { kind, key, lease, ttlMs, keepLease } of operations) {
      if (kind === revoke) leases.delete(toLatin1(lease));
      if (kind === put && !keepLease) this.#deadlines.set(toLatin1(key), this.timeMs + ttlMs);
    }
    this.#leases = leases;
    this.#become(after);
    return outcome;
  }

  renewAndExpire(ids: readonly string[], timeMs: number): void {
    this.timeMs = Math.max(this.timeMs, timeMs);
    const state = new Map(this.#state);
    const leases = new Map(this.#leases);
    for (const [id, { ttlMs, renewedMs }] of this.#leases) {
      const fromMs = ids.includes(id) ? this.timeMs : renewedMs;
      leases.set(id, { ttlMs, renewedMs: fromMs });
      if (fromMs + ttlMs > this.timeMs) continue;
      leases.delete(id);
      deleteLeased(Buffer.from(id, "latin1"), state);
    }
    for (const [name, item] of this.#state) {
      const { deadlineMs } = this.#pairOf(name, item);
      if (deadlineMs > 0 && deadlineMs <= this.timeMs) state.delete(name);
    }
    this.#leases = leases;
    this.#become(state.size === this.#state.size ? this.#state : state);
  }

  #become(state: State): void {
    if (state !== this.#state) this.revision++;
    this.#state = state;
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

/** Validates the leases that the operations use, and grants new ones. */
function checkLeases(
  { kind, key, lease, keepLease, ttlMs }: KvOperation,
  state: State,
  operations: readonly KvOperation[],
  leases: Map<string, SharedLease>,
  timeMs: number,
): Outcome | null {
  const id = toLatin1(lease);
  if (kind === grant) {
    if (leases.has(id)) return Outcome.leaseExists;
    leases.set(id, { ttlMs, renewedMs: timeMs });
  }
  if (!writesOfKey.includes(kind)) return null;
  const isProvided = kind === put && !keepLease;
  const next = isProvided ? id : toLatin1(state.get(toLatin1(key))?.lease ?? noBytes);
  const isEnding = operations.some(
    (other) => other.kind === revoke && toLatin1(other.lease) === next,
  );
  return isEnding || (isProvided && id !== "" && !leases.has(id)) ? Outcome.leaseNotFound : null;
}

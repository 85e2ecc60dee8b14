import { equalBytes, latin1Of } from "../../lib/bytes.js";
import { OperationKind, type KvOperation, type WriteRequest } from "../../proto/keyValue.js";
import type { AppliedState } from "./appliedState.js";

/** A lock takes two items, its lease and its key. */
const maxItems = 2_048;
const maxItemsPerRequest = 2;
/** Key and value together. The whole reserve is therefore about 4 MiB. */
const maxItemBytes = 2_048;

interface Item {
  readonly isLease: boolean;
  /** The lease id or the key. */
  readonly name: Uint8Array;
  /** Until this log index is applied, the item counts although it doesn't exist yet. */
  readonly index: number;
}

/**
 * Admits leases and lock keys to a full store, so that a job that frees space can take its lock first.
 *
 * It counts what it has admitted and still exists. A margin above the data limit would not do: one large write, or a
 * lowered limit, can leave the store any distance beyond it. Each leader counts for itself.
 */
export class LockReserve {
  readonly #lastLogIndex: () => number;
  /** A map, so that a key that is locked again and again counts once. */
  readonly #items = new Map<string, Item>();

  constructor(lastLogIndex: () => number) {
    this.#lastLogIndex = lastLogIndex;
  }

  /** Whether `request`, which the caller proposes next, fits. @param growing its operations that add data. */
  admit(
    request: WriteRequest,
    growing: readonly KvOperation[],
    state: Pick<AppliedState, "machine" | "lastApplied">,
  ): boolean {
    if (growing.length > maxItemsPerRequest) return false;
    if (!growing.every((operation) => isGrant(operation) || isLockKey(operation, request)))
      return false;
    if (this.#items.size + growing.length > maxItems) {
      const { leases, data } = state.machine;
      for (const [id, { isLease, name, index }] of this.#items) {
        const exists = isLease ? leases.find(name) !== 0 : data.has(name);
        if (!exists && index <= state.lastApplied) this.#items.delete(id);
      }
      if (this.#items.size + growing.length > maxItems) return false;
    }
    const index = this.#lastLogIndex() + 1;
    for (const operation of growing) {
      const isLease = isGrant(operation);
      // Copied, because the request is a view of the receive buffer.
      const name = Uint8Array.from(isLease ? operation.lease : operation.key);
      this.#items.set(`${operation.kind} ${latin1Of(name)}`, { isLease, name, index });
    }
    return true;
  }

  /** The store is below its limit again, with everything that was admitted. */
  reset(): void {
    if (this.#items.size > 0) this.#items.clear();
  }
}

function isGrant({ kind }: KvOperation): boolean {
  return kind === OperationKind.grant;
}

/**
 * A small leased put that comes with the grant of its lease (the Clerk's locks) or with a compare on its key (those of
 * etcd's clients). Other leased puts are ordinary data, and must not use up the reserve.
 */
function isLockKey({ kind, key, value, lease }: KvOperation, request: WriteRequest): boolean {
  if (kind !== OperationKind.put || lease.length === 0) return false;
  if (key.length + value.length > maxItemBytes) return false;
  return (
    request.operations.some(isGrant) ||
    request.compares.some((compare) => equalBytes(compare.key, key))
  );
}

import { formatBytes } from "../../lib/bytes.js";
import { platform } from "../../lib/platform.js";
import type { Txn } from "../../proto/keyValue.js";
import type { KvStateMachine } from "../state/stateMachine.js";
import type { KeyRanges } from "../state/users/keyRanges.js";
import { listOperations, operationRules } from "../state/log/operationRules.js";
import type { AppliedState } from "../../cluster/replica/appliedState.js";
import { LockReserve } from "./lockReserve.js";

/** Fraction of memory available for data. The rest is for history, the log, snapshots and connections. */
const memoryShare = 1 / 2;

/**
 * The cluster's storage quota. Each node announces its own limit when a peer connects, and the lowest one applies. A
 * leader connects to a follower before replicating to it, so it knows the limits of all nodes that must store the data.
 *
 * Only the leader enforces the quota, before it proposes a write, because applying the log must be deterministic.
 */
export class DataLimit {
  /** This node's own limit. */
  readonly maxOwnBytes: number;
  readonly #peerLimits = new Map<number, number>();
  readonly #reserve: LockReserve;
  #maxBytes: number;

  /** @param setting `KvOptions.maxDataBytes`. */
  constructor(setting: number, lastLogIndex: () => number) {
    this.#reserve = new LockReserve(lastLogIndex);
    this.maxOwnBytes = setting > 0 ? setting : Math.floor(platform.memoryBytes() * memoryShare);
    this.#maxBytes = this.maxOwnBytes;
  }

  /** The effective quota: the lowest limit known to this node. */
  get maxBytes(): number {
    return this.#maxBytes;
  }

  /** Records the limit announced by another member. */
  setMemberLimit(member: number, maxBytes: number): void {
    this.#peerLimits.set(member, maxBytes);
    this.#updateLimit();
  }

  /** Discards the limits of nodes that are no longer members. */
  retainMembers(ids: ReadonlySet<number>): void {
    for (const id of this.#peerLimits.keys()) if (!ids.has(id)) this.#peerLimits.delete(id);
    this.#updateLimit();
  }

  #updateLimit(): void {
    this.#maxBytes = Math.min(this.maxOwnBytes, ...this.#peerLimits.values());
  }

  /** Returns true if every write is allowed. Otherwise each must pass `checkWrite`. */
  hasCapacity({
    machine: { data, dataBytes },
  }: Pick<AppliedState<KvStateMachine>, "machine">): boolean {
    if (dataBytes >= this.#maxBytes || data.isNearlyFull) return false;
    this.#reserve.reset();
    return true;
  }

  /**
   * Returns the error message if the leader must reject the write, or null. Writes that add no data are always allowed,
   * except on keys that the client may not read, where success would leak the value's length. Locks and leases draw on
   * a reserve.
   */
  checkWrite(state: AppliedState<KvStateMachine>, write: Txn, readable: KeyRanges): string | null {
    if (this.hasCapacity(state)) return null;
    const { data, dataBytes } = state.machine;
    const growing = listOperations(write).filter((operation) =>
      operationRules[operation.kind].addsData(operation, data, readable),
    );
    if (growing.length === 0 || this.#reserve.admit(write, growing, state)) return null;
    return dataBytes >= this.#maxBytes
      ? formatStorageFull(dataBytes, this.#maxBytes)
      : memoryFullText;
  }
}

function formatStorageFull(bytes: number, maxBytes: number): string {
  const [used, limit] = [bytes, maxBytes].map(formatBytes);
  return (
    `storage is full: ${used} used of ${limit} (maxDataBytes); delete keys, or ` +
    `raise the limit on all nodes`
  );
}

const memoryFullText =
  "the leader is close to its 32 GiB limit for small keys and values: delete keys, or shorten values";

import { formatBytes, noBytes } from "../../lib/bytes.js";
import { platform } from "../../lib/platform.js";
import {
  OperationKind,
  operationKinds,
  type KvOperation,
  type WriteRequest,
} from "../../proto/keyValue.js";
import { needsRoom } from "../../proto/operations.js";
import type { KeyRanges } from "../access/keyRanges.js";
import type { Op } from "../op/op.js";
import type { KvStateMachine } from "../state/stateMachine.js";
import type { AppliedState } from "./appliedState.js";
import { LockReserve } from "./lockReserve.js";

/** The part of the memory that data may fill. The rest is for history, the log, snapshots and connections. */
const memoryShare = 1 / 2;

/**
 * How much data the cluster takes. Each node has a limit, and tells it to every node that connects to it.
 * The smallest one applies. A leader connects to a node before it sends data there, so it knows the limits of
 * all nodes that have to hold the data.
 *
 * Only the leader refuses writes, before they are in the log: all nodes must apply the same log.
 */
export class DataLimit {
  /** This node's own limit. */
  readonly maxOwnBytes: number;
  readonly #ofOthers = new Map<number, number>();
  readonly #reserve: LockReserve;
  #maxBytes: number;

  /** @param setting `KvOptions.maxDataBytes`. */
  constructor(setting: number, lastLogIndex: () => number) {
    this.#reserve = new LockReserve(lastLogIndex);
    this.maxOwnBytes = setting > 0 ? setting : Math.floor(platform.memoryBytes() * memoryShare);
    this.#maxBytes = this.maxOwnBytes;
  }

  /** The smallest limit that this node knows. */
  get maxBytes(): number {
    return this.#maxBytes;
  }

  /** The node `member` has this limit from now on. */
  memberHas(member: number, maxBytes: number): void {
    this.#ofOthers.set(member, maxBytes);
    this.#count();
  }

  /** Nodes that are no members any more limit nothing. */
  membersAre(ids: ReadonlySet<number>): void {
    for (const id of this.#ofOthers.keys()) if (!ids.has(id)) this.#ofOthers.delete(id);
    this.#count();
  }

  #count(): void {
    this.#maxBytes = Math.min(this.maxOwnBytes, ...this.#ofOthers.values());
  }

  /**
   * Why the leader must refuse a write, or null. Writes that add no data are always possible, but for keys that
   * the client may not read: it would learn how long their values are. Locks and leases have a reserve.
   */
  refusalOf(state: AppliedState, write: Op | WriteRequest, readable: KeyRanges): string | null {
    const { data, dataBytes } = state.machine;
    const isFull = dataBytes >= this.#maxBytes;
    if (!isFull && !data.isNearlyFull) {
      this.#reserve.reset();
      return null;
    }
    if ("operations" in write) {
      const growing = [...write.operations, ...write.otherwise].filter((operation) =>
        addsData(data, operation, readable),
      );
      if (growing.length === 0 || this.#reserve.admit(write, growing, state)) return null;
    } else if (
      readable.includes({ key: write.key, end: noBytes }) &&
      !needsRoom(data, write.operation, write.key, write.value)
    )
      return null;
    return isFull ? dataFullText(dataBytes, this.#maxBytes) : memoryFullText;
  }
}

function addsData(
  data: KvStateMachine["data"],
  operation: KvOperation,
  readable: KeyRanges,
): boolean {
  const { kind, key, value } = operation;
  switch (kind) {
    case OperationKind.put:
      return !readable.includes(operation) || needsRoom(data, "Put", key, value);
    case OperationKind.add:
      return !data.has(key);
    default:
      return operationKinds[kind].addsData === true;
  }
}

function dataFullText(bytes: number, maxBytes: number): string {
  const [has, most] = [bytes, maxBytes].map(formatBytes);
  return (
    `the cluster has ${has} of data, and takes no more than ${most} (maxDataBytes): delete keys, or ` +
    `raise the limit on all nodes`
  );
}

const memoryFullText =
  "the leader holds nearly as much small data as it can (32 GiB): delete keys, or make values shorter";

import { latin1Of } from "../../lib/bytes.js";
import { Outcome } from "../../proto/keyValue.js";
import type { Op } from "../op/op.js";
import { packOutcome } from "../state/packedOutcome.js";
import type { Sessions } from "../state/sessions.js";
import { isBoostOp } from "./boostOp.js";
import { stampedId } from "./incarnations.js";

/** A mixed cluster never leaves revision 1. */
const executed = packOutcome(Outcome.ok, 1);

/** Also true for `mixedNoop`, which has no effect either way. */
export function isFromCppLeader(command: Uint8Array, op: Op): boolean {
  return isBoostOp(command) && op.logTimeMs === 0 && op.firstUnfinished === 0;
}

/**
 * Applies the ops of a C++ leader as that leader did, so that this replica holds the values that
 * clients have read:
 *
 * - A write is skipped unless its RequestId is above the last one of its ClientId.
 * - A Get sets that last id, even to a lower one. This is why the writes of a second clerk process
 *   take effect after its first Get. C++ followers omit this step, and lose those writes.
 * - An Append replaces the value.
 *
 * The log does not determine the leader's state in every case: it executes a Get on another thread,
 * possibly after later entries, and its successor starts from a follower's state.
 * `mprpc migrate check` finds the differences that remain.
 */
export class CppLeaderOps {
  readonly #sessions: Sessions;
  readonly #put: (op: Op) => void;
  /**
   * Stamped ids of the applied writes that no later request of their clerk has followed: about one
   * for each process. Only a leader reads this, before it proposes, so snapshots need not include it.
   */
  readonly #lastWrites = new Map<string, number>();

  /** @param put stores the value, unless the op's session has seen its RequestId. */
  constructor(sessions: Sessions, put: (op: Op) => void) {
    this.#sessions = sessions;
    this.#put = put;
  }

  apply(op: Op): void {
    const { operation, clientId, requestId } = op;
    const sessions = this.#sessions;
    this.#lastWrites.delete(toRequestKey(clientId, requestId - 1));
    if (operation === "Get") {
      sessions.close(clientId);
      if (sessions.admit(clientId, requestId, 0) === null) sessions.record(executed);
    } else if (operation === "Put" || operation === "Append") {
      if (sessions.lookup(clientId, requestId, 0) !== null) return;
      this.#put(op);
      this.#lastWrites.set(toRequestKey(clientId, requestId), stampedId(op));
    }
  }

  /**
   * Whether `op` is identical to a clerk's last write at a C++ leader. A write with RequestId 1 never
   * counts: it may as well come from a new run of the same program, and must not be lost.
   */
  isRetry(op: Op): boolean {
    const last = this.#lastWrites.get(toRequestKey(op.clientId, op.requestId));
    return op.requestId > 1 && last === stampedId(op);
  }
}

function toRequestKey(clientId: Uint8Array, requestId: number): string {
  return `${requestId} ${latin1Of(clientId)}`;
}

import { toLatin1 } from "../../lib/bytes.js";
import { Outcome } from "../../proto/keyValue.js";
import type { Op } from "../op/op.js";
import { packOutcome } from "../state/packedOutcome.js";
import type { Sessions } from "../state/sessions.js";
import { isBoostOp } from "./boostOp.js";
import { stampedId } from "./incarnations.js";

/** The outcome recorded for a Get. Its revision is a placeholder. */
const executed = packOutcome(Outcome.ok, 1);

/** Returns true if a C++ leader wrote the op. Also matches `mixedNoop`, which has no effect. */
export function isFromCppLeader(command: Uint8Array, op: Op): boolean {
  return isBoostOp(command) && op.logTimeMs === 0 && op.firstUnfinished === 0;
}

/**
 * Applies a C++ leader's ops with that leader's semantics, so that this replica holds the values that clients observed:
 *
 * - A write is skipped unless its RequestId exceeds the last one recorded for its ClientId.
 * - A Get overwrites the recorded ID, even with a lower one, so a second clerk process's writes take effect after its
 *   first Get. C++ followers omit this step and lose those writes.
 * - An Append replaces the value.
 *
 * The log does not fully determine the leader's state: Gets run on another thread, possibly after later entries, and a
 * new leader starts from a follower's state. `mprpc migrate check` detects any remaining differences.
 */
export class CppLeaderOps {
  readonly #sessions: Sessions;
  readonly #put: (op: Op) => void;
  /**
   * Stamped ID of each clerk's most recent applied write, roughly one per process. Only the leader consults it, before
   * proposing, so it is not included in snapshots.
   */
  readonly #lastWrites = new Map<string, number>();

  /** @param put stores the value, unless the op is a duplicate in its session. */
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
   * Returns true if `op` is identical to a clerk's last write under a C++ leader. RequestId 1 is never treated as a
   * retry, because it could come from a restarted client and must not be dropped.
   */
  isRetry(op: Op): boolean {
    const last = this.#lastWrites.get(toRequestKey(op.clientId, op.requestId));
    return op.requestId > 1 && last === stampedId(op);
  }
}

function toRequestKey(clientId: Uint8Array, requestId: number): string {
  return `${requestId} ${toLatin1(clientId)}`;
}

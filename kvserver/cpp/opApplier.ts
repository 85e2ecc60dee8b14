import { toLatin1 } from "../../lib/bytes.js";
import { Outcome } from "../../proto/keyValue.js";
import { packOutcome } from "../state/packedOutcome.js";
import type { Sessions } from "../state/sessions.js";
import type { Op } from "./boostOp.js";
import { stampedId } from "./incarnations.js";

/** The outcome recorded for a Get. Its revision is a placeholder. */
const executed = packOutcome(Outcome.ok, 1);

/** Returns true if a C++ leader wrote the op. Also matches `mixedNoop`, which has no effect. */
export function isFromCppLeader(op: Op): boolean {
  return op.logTimeMs === 0 && op.firstUnfinished === 0;
}

/**
 * Applies entries written by a C++ leader using the C++ semantics, so that this replica matches what clients observed:
 *
 * - A write is skipped unless its RequestId exceeds the last one recorded for its ClientId.
 * - A Get overwrites the recorded ID, even with a lower one. This is why a restarted client's writes take effect only
 *   after its first Get. C++ followers omit this step and lose those writes.
 * - An Append replaces the value.
 *
 * The result may still differ from the C++ leader's state, because that leader executes Gets out of log order and may
 * have started from a diverged follower's state. `mprpc migrate check` detects such differences.
 */
export class CppLeaderOps {
  readonly #sessions: Sessions;
  readonly #put: (op: Op) => void;
  /**
   * The `stampedId` of each client's last applied write, for retry detection. It is not included in snapshots, because
   * only the leader reads it, before proposing.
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
   * Returns true if `op` is a retry of a client's last write under a C++ leader. RequestId 1 never counts as a retry,
   * because it may be the first write of a restarted client.
   */
  isRetry(op: Op): boolean {
    const last = this.#lastWrites.get(toRequestKey(op.clientId, op.requestId));
    return op.requestId > 1 && last === stampedId(op);
  }
}

function toRequestKey(clientId: Uint8Array, requestId: number): string {
  return `${requestId} ${toLatin1(clientId)}`;
}

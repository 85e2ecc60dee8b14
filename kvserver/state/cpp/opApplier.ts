import { Outcome } from "../../../proto/keyValue.js";
import type { Write } from "../../../proto/operations.js";
import { packOutcome, type PackedOutcome } from "../packedOutcome.js";
import type { Sessions } from "../sessions.js";
import { ArchiveError } from "./boostArchive.js";
import { decodeBoostOp, type Op } from "./boostOp.js";

/** The outcome recorded for a Get. Its revision is a placeholder. */
const executed = packOutcome(Outcome.ok, 1);

export interface OpApplierConfig {
  readonly sessions: Sessions;
  readonly data: { readonly revision: number };
  /** Stores the value, unless the op is a duplicate in its session. */
  readonly write: (kind: Write, op: Op) => PackedOutcome;
  /** Called for the first command that can't be decoded. All replicas skip such commands. */
  readonly onUndecodable: (index: number, error: Error) => void;
}

/** The part of the state machine that applies commands in the original's encoding. */
export class OpApplier {
  readonly #config: OpApplierConfig;
  #hasSkipped = false;

  constructor(config: OpApplierConfig) {
    this.#config = config;
  }

  apply(command: Uint8Array, index: number): PackedOutcome {
    const { sessions, write } = this.#config;
    const op = this.#decode(command, index);
    if (op === undefined) return this.#done(Outcome.ok);
    // Only our leaders add these fields. This also matches `mixedNoop`, which has no effect.
    if (op.logTimeMs === 0 && op.firstUnfinished === 0) return this.#applyLikeCppLeader(op);
    sessions.advanceClock(op.logTimeMs);
    switch (op.operation) {
      case "OpenSession":
        return this.#done(sessions.open(op.clientId));
      case "CloseSession":
        return this.#done(sessions.close(op.clientId));
      case "Get":
      case "Unknown":
        return this.#done(Outcome.ok);
      default:
        return write(op.operation, op);
    }
  }

  /**
   * Applies an entry of a C++ leader with the C++ semantics, so that this replica matches what clients observed:
   *
   * - A write is skipped unless its RequestId exceeds the last one recorded for its ClientId.
   * - A Get overwrites the recorded ID, even with a lower one. This is why a restarted client's writes take effect only
   *   after its first Get. C++ followers omit this step and lose those writes.
   * - An Append replaces the value.
   *
   * The result may still differ from the C++ leader's state, because that leader executes Gets out of log order and may
   * have started from a diverged follower's state. `mprpc-raft migrate check` detects such differences.
   */
  #applyLikeCppLeader(op: Op): PackedOutcome {
    const { operation, clientId, requestId } = op;
    const { sessions, write } = this.#config;
    if (operation === "Get") {
      sessions.close(clientId);
      if (sessions.admit(clientId, requestId, 0) === null) sessions.record(executed);
    } else if (operation === "Put" || operation === "Append") {
      if (sessions.lookup(clientId, requestId, 0) === null) write("Put", op);
    }
    return this.#done(Outcome.ok);
  }

  #done(outcome: Outcome): PackedOutcome {
    return packOutcome(outcome, this.#config.data.revision);
  }

  #decode(command: Uint8Array, index: number): Op | undefined {
    try {
      return decodeBoostOp(command);
    } catch (error) {
      if (!(error instanceof ArchiveError)) throw error;
      if (!this.#hasSkipped) this.#config.onUndecodable(index, error);
      this.#hasSkipped = true;
      return undefined;
    }
  }
}

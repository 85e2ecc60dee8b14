/** A client operation and its outcome, as known to the client. */

/**
 * `ok`: the store responded. `failed`: the operation did not happen and never will. `unknown`: it may take effect at
 * any time after the call, or never.
 */
export type OperationOutcome = "ok" | "failed" | "unknown";

interface Call {
  /** Names a lane in the visualization. A client may have several operations in flight. */
  readonly client: string;
  readonly key: Uint8Array;
  readonly outcome: OperationOutcome;
  /**
   * In any unit, on a single clock for the whole history. Operations are concurrent unless one returned before the
   * other was called; equal times count as concurrent.
   */
  readonly callTime: number;
  /** Not before `callTime`; Infinity when the outcome is unknown. */
  readonly returnTime: number;
}

export interface WriteOperation extends Call {
  /** `append` to a missing key is a `put`. */
  readonly kind: "put" | "append";
  readonly value: Uint8Array;
}

export interface GetOperation extends Call {
  readonly kind: "get";
  /** `undefined` for a missing key; only meaningful if the outcome is `ok`. */
  readonly output: Uint8Array | undefined;
}

export type Operation = WriteOperation | GetOperation;

export const historyErrorCodes = {
  /** An operation has invalid times or fields. */
  INVALID_OPERATION: "the operation is not valid",
  /** `HistoryRecorder` has reached `maxOperations`. */
  FULL: "the history is full",
  /** An operation was completed twice. */
  ENDED: "the operation has already completed",
  /** `assertLinearizable` got a verdict other than legal. */
  NOT_LINEARIZABLE: "the history is not linearizable",
  /** Two replicas applied different changes at the same revision. */
  DIVERGED: "the replicas have diverged",
  /** A response is inconsistent with every serial order of the transactions, or with real time. */
  NOT_SERIALIZABLE: "the transactions are not strictly serializable",
  /** A watcher's events do not match the committed changes. */
  WRONG_EVENTS: "a watcher received wrong events or missed some",
  /** A lock had more holders than permitted. */
  NOT_EXCLUSIVE: "mutual exclusion was violated",
} as const;

export type HistoryErrorCode = keyof typeof historyErrorCodes;

export class HistoryError extends Error {
  override readonly name = "HistoryError";
  readonly code: HistoryErrorCode;

  constructor(code: HistoryErrorCode, detail: string, cause?: unknown) {
    super(`${historyErrorCodes[code]}: ${detail}`, { cause });
    this.code = code;
  }
}

/** @throws HistoryError with INVALID_OPERATION. */
export function validateOperation(operation: Operation): void {
  const { callTime, returnTime, outcome } = operation;
  if (!Number.isFinite(callTime)) {
    throw new HistoryError("INVALID_OPERATION", `callTime ${callTime} of ${operation.client}`);
  }
  if (!(returnTime >= callTime) || (returnTime === Infinity) !== (outcome === "unknown")) {
    throw new HistoryError(
      "INVALID_OPERATION",
      `${operation.client} called at ${callTime}, ${outcome} at ${returnTime}`,
    );
  }
}

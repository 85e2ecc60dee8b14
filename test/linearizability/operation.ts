/** What a client asked of the store, and what the client knows about the outcome. */

/**
 * `ok`: the store answered. `failed`: the operation did not happen and never will. `unknown`: it
 * may happen at any time after the call, or never.
 */
export type Outcome = "ok" | "failed" | "unknown";

interface Call {
  /** Names a lane of the drawing; a client may have several operations in flight. */
  readonly client: string;
  readonly key: Uint8Array;
  readonly outcome: Outcome;
  /**
   * In any unit, by one clock for the whole history. Operations are concurrent unless one returned
   * before the other was called; equal times count as concurrent.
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
  /** An operation whose times or fields make no sense. */
  INVALID_OPERATION: "the operation is not valid",
  /** `HistoryRecorder` holds `maxOperations` operations. */
  FULL: "the history is full",
  /** An operation was ended twice. */
  ENDED: "the operation has ended already",
  /** `assertLinearizable` got a verdict other than legal. */
  NOT_LINEARIZABLE: "the history is not linearizable",
  /** Two replicas did different things at one revision. */
  DIVERGED: "the replicas have diverged",
  /** What a client was answered fits to no order of all transactions, or not to the order in time. */
  NOT_SERIALIZABLE: "the transactions are not strictly serializable",
  /** A watcher did not see exactly what has changed. */
  WRONG_EVENTS: "a watcher has missed something, or seen too much",
  /** A lock had more holders than it may have. */
  NOT_EXCLUSIVE: "a lock did not exclude others",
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

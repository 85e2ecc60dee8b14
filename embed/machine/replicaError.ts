/** Error codes of a `Replica`. The codes are stable. */
export const replicaErrorCodes = {
  /** The command could not be encoded, or is too large, or an option is invalid. */
  INVALID_ARGUMENT: "INVALID_ARGUMENT",
  /** There was no leader or quorum within `timeoutMs`, or the local state machine is too far behind. */
  TIMEOUT: "TIMEOUT",
  /** The call's `signal` was aborted. */
  ABORTED: "ABORTED",
  /** Too many calls are pending on this replica. */
  OVERLOADED: "OVERLOADED",
  /** The replica has caught up from a snapshot that may contain the command. A snapshot holds no results. */
  RESULT_LOST: "RESULT_LOST",
  /** The replica was closed or has failed. */
  CLOSED: "CLOSED",
} as const;

/** The values of `ReplicaError.code`. `replicaErrorCodes` explains each. */
export type ReplicaErrorCode = keyof typeof replicaErrorCodes;

/** A failed call to a `Replica`. An error that `apply` throws is passed on as it is. */
export class ReplicaError extends Error {
  /** Identifies the class in logs and stack traces. */
  override readonly name = "ReplicaError";
  /** The kind of failure: see `replicaErrorCodes`. */
  readonly code: ReplicaErrorCode;
  /** True if the command may have been applied, or may still be. It is never applied twice. */
  readonly mayHaveHappened: boolean;

  /** Creates an error, for example in a test double. `mayHaveHappened` defaults to false. */
  constructor(
    code: ReplicaErrorCode,
    message: string,
    options: { readonly mayHaveHappened?: boolean; readonly cause?: unknown } = {},
  ) {
    super(options.mayHaveHappened ? `${message}; the command may take effect` : message, options);
    this.code = code;
    this.mayHaveHappened = options.mayHaveHappened ?? false;
  }
}

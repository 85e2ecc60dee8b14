import { shown } from "../lib/errors.js";
import { checkOptionNames } from "../lib/optionNames.js";

/** Why a call of the Clerk can fail. Codes are stable. */
export const clerkErrorCodes = {
  /** A key, value, option or node list is invalid. */
  INVALID_ARGUMENT: "invalid argument",
  /** A value in the store is none that the codec of the namespace can read. */
  UNDECODABLE: "the value can't be decoded",
  /** Key and value are too large for one request, or a value is too large for a reply. */
  TOO_LARGE: "too large",
  /** The data has reached its limit (`maxDataBytes`). Deletions are still possible. */
  STORE_FULL: "the cluster takes no more data",
  /** Ranges hold more than 10,000 keys, or a lease 8,192. Nothing was changed: do it in several steps. */
  TOO_MANY_KEYS: "too many keys for one transaction or lease",
  /** An append or add would have made a value larger than the limit. Nothing was changed. */
  VALUE_TOO_LARGE: "the value would become too large",
  /** An add found a value that is no whole number, or the sum is beyond 2^53 - 1. Nothing was changed. */
  NOT_A_NUMBER: "not a number",
  /** A put named a lease that has ended or never existed. Nothing was changed. */
  LEASE_NOT_FOUND: "there is no such lease",
  /** A lease was created twice under one id. Nothing was changed. */
  LEASE_EXISTS: "there is such a lease already",
  /** A lock or lease has ended, or may end soon because the cluster did not answer in time. */
  LEASE_EXPIRED: "the lease has ended",
  /** The store remembers only its latest changes, and no longer this revision. */
  COMPACTED: "the store no longer remembers this revision",
  /** A read asked for a revision that the store has not reached. */
  FUTURE_REVISION: "the store has not reached this revision",
  /** The cluster has C++ nodes or nodes of an older version, which can't do this. */
  NOT_SUPPORTED: "not supported by all nodes of the cluster",
  /** `maxQueuedCalls` calls are waiting already. */
  QUEUE_FULL: "too many calls are waiting on this Clerk",
  /** The user has no right to do this, or the client has not shown which user it is. */
  PERMISSION_DENIED: "permission denied",
  /** The user does not exist, or its password is wrong or no longer valid. */
  UNAUTHENTICATED: "the login failed",
  /** A node refused the call, and would refuse it again. */
  REJECTED: "the node refused",
  /** The deadline passed, and the call has reached no node. */
  UNREACHABLE: "no node could be reached before the deadline",
  /** The deadline passed. */
  TIMEOUT: "the deadline passed",
  /** The call's AbortSignal was aborted. */
  CANCELLED: "cancelled by its AbortSignal",
  /** The Clerk was closed before or during the call. */
  CLOSED: "the Clerk is closed",
  /** The cluster forgot the session while it was unknown whether an earlier attempt had succeeded. */
  SESSION_EXPIRED: "the session expired",
} as const;

export type ClerkErrorCode = keyof typeof clerkErrorCodes;

interface ClerkErrorDetails {
  readonly mayHaveHappened?: boolean;
  readonly cause?: unknown;
  readonly key?: string | undefined;
}

export class ClerkError extends Error {
  override readonly name = "ClerkError";
  readonly code: ClerkErrorCode;
  /**
   * False: the write did not happen and never will. True: the write may have happened or may still
   * happen, but not twice. Always false for a read.
   */
  readonly mayHaveHappened: boolean;
  /** For UNDECODABLE: the key of the value, relative to its namespace and decoded as UTF-8. */
  declare readonly key?: string;

  constructor(code: ClerkErrorCode, explanation: string, details: ClerkErrorDetails = {}) {
    super(`${clerkErrorCodes[code]}: ${explanation}`, { cause: details.cause });
    this.code = code;
    this.mayHaveHappened = details.mayHaveHappened ?? false;
    if (details.key !== undefined) this.key = details.key;
  }
}

/**
 * True when no node could be reached in time. A watch or a wait for a lock that has already begun goes on after such
 * an error, because the cluster may be back soon.
 */
export function isTemporary(error: unknown): boolean {
  if (!(error instanceof ClerkError)) return false;
  return error.code === "TIMEOUT" || error.code === "UNREACHABLE";
}

/** @throws ClerkError INVALID_ARGUMENT for anything but a safe integer from `min` on. */
export function checkWhole(value: number, min: number, name: string): void {
  if (Number.isSafeInteger(value) && value >= min) return;
  const problem = `${name} must be a whole number from ${min} on, not ${shown(value)}`;
  throw new ClerkError("INVALID_ARGUMENT", problem);
}

export function invalidArgument(explanation: string): ClerkError {
  return new ClerkError("INVALID_ARGUMENT", explanation);
}

/** @throws ClerkError INVALID_ARGUMENT for an option that is not in `names`. */
export function checkOptions(
  owner: string,
  options: object | undefined,
  names: Parameters<typeof checkOptionNames>[2],
): void {
  checkOptionNames(owner, options, names, invalidArgument);
}

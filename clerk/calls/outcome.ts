import { Outcome } from "../../proto/keyValue.js";
import { RpcStatus } from "../../rpc/status.js";
import type { ClerkErrorCode } from "../clerkError.js";
import type { AttemptFailure } from "./serverNode.js";

/** The action to take after an attempt fails with an RPC status. */
type Remedy =
  /** Try another node. */
  | "nextNode"
  /** Try again later: the node is overloaded. */
  | "wait"
  /** Fail with this error, because every node would return the same status. */
  | ClerkErrorCode;

export const errorCodes: ReadonlyMap<Outcome, ClerkErrorCode> = new Map([
  [Outcome.valueTooLarge, "VALUE_TOO_LARGE"],
  [Outcome.notANumber, "NOT_A_NUMBER"],
  [Outcome.leaseNotFound, "LEASE_NOT_FOUND"],
  [Outcome.leaseExists, "LEASE_EXISTS"],
  [Outcome.compacted, "COMPACTED"],
  [Outcome.futureRevision, "FUTURE_REVISION"],
  [Outcome.tooManyKeys, "TOO_MANY_KEYS"],
  [Outcome.resultTooLarge, "RESULT_TOO_LARGE"],
]);

/** Statuses that guarantee that the request was not executed, except when the reply was too large. */
const notExecuted: ReadonlySet<RpcStatus> = new Set([
  RpcStatus.INVALID_ARGUMENT,
  RpcStatus.PERMISSION_DENIED,
  RpcStatus.RESOURCE_EXHAUSTED,
  RpcStatus.UNIMPLEMENTED,
  RpcStatus.FAILED_PRECONDITION,
  RpcStatus.UNAUTHENTICATED,
]);

const permanentErrors: ReadonlyMap<RpcStatus, ClerkErrorCode> = new Map([
  [RpcStatus.INVALID_ARGUMENT, "INVALID_ARGUMENT"],
  [RpcStatus.PERMISSION_DENIED, "PERMISSION_DENIED"],
  [RpcStatus.UNAUTHENTICATED, "UNAUTHENTICATED"],
  [RpcStatus.FAILED_PRECONDITION, "NOT_SUPPORTED"],
]);

/** The reasons that say more than their status does. */
const codesByReason = new Map<string | undefined, ClerkErrorCode>([
  ["tooLarge", "TOO_LARGE"],
  ["replyTooLarge", "TOO_LARGE"],
  ["storageFull", "STORE_FULL"],
  ["corrupt", "CORRUPT"],
]);

export function mayHaveExecuted({ sent, status, reason }: AttemptFailure): boolean {
  if (reason === "notLeader") return false;
  return sent && (!notExecuted.has(status) || reason === "replyTooLarge");
}

export function getRemedy({ status, reason }: AttemptFailure): Remedy {
  // A failed connection may have the reason of another call, such as a login.
  if (status === RpcStatus.UNAVAILABLE) return "nextNode";
  const retry = status === RpcStatus.RESOURCE_EXHAUSTED ? "wait" : "nextNode";
  return codesByReason.get(reason) ?? permanentErrors.get(status) ?? retry;
}

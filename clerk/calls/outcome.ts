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

/** The RPC layer sends no error details, so its size limits are told from overload by the setting that they name. */
const rpcSizeLimit = /max(Request|Reply|Header)Bytes/;

export function mayHaveExecuted({ sent, status, text, store }: AttemptFailure): boolean {
  if (store !== undefined) return sent && store.may_have_happened;
  // An oversized reply implies that the request was executed.
  const isReplyTooLarge = status === RpcStatus.RESOURCE_EXHAUSTED && text.includes("maxReplyBytes");
  return sent && (!notExecuted.has(status) || isReplyTooLarge);
}

export function getRemedy({ status, text, store }: AttemptFailure): Remedy {
  if (store?.reason === "tooLarge") return "TOO_LARGE";
  if (store?.reason === "storageFull") return "STORE_FULL";
  if (status !== RpcStatus.RESOURCE_EXHAUSTED) return permanentErrors.get(status) ?? "nextNode";
  return store === undefined && rpcSizeLimit.test(text) ? "TOO_LARGE" : "wait";
}

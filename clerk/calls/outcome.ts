import { Outcome } from "../../proto/keyValue.js";
import { RpcStatus } from "../../rpc/api/status.js";
import type { ClerkErrorCode } from "../errors.js";
import type { AttemptFailure } from "./serverNode.js";

/** What to do after an attempt that ended with a status instead of a reply. */
type Remedy =
  /** Try another node. */
  | "nextNode"
  /** Try again later: the node is overloaded. */
  | "wait"
  /** Fail with this error, because every node would answer the same. */
  | ClerkErrorCode;

const errors: ReadonlyMap<Outcome, ClerkErrorCode> = new Map([
  [Outcome.valueTooLarge, "VALUE_TOO_LARGE"],
  [Outcome.notANumber, "NOT_A_NUMBER"],
  [Outcome.leaseNotFound, "LEASE_NOT_FOUND"],
  [Outcome.leaseExists, "LEASE_EXISTS"],
  [Outcome.revisionGone, "COMPACTED"],
  [Outcome.revisionAhead, "FUTURE_REVISION"],
  [Outcome.tooManyKeys, "TOO_MANY_KEYS"],
]);

/** The error that the application gets for this outcome. Undefined: this program does not know the outcome. */
export function errorOf(outcome: Outcome): ClerkErrorCode | undefined {
  return errors.get(outcome);
}

/** With one of these statuses the request has not been executed, unless the reply was too large. */
const notExecuted: ReadonlySet<RpcStatus> = new Set([
  RpcStatus.INVALID_ARGUMENT,
  RpcStatus.PERMISSION_DENIED,
  RpcStatus.RESOURCE_EXHAUSTED,
  RpcStatus.UNIMPLEMENTED,
  RpcStatus.FAILED_PRECONDITION,
  RpcStatus.UNAUTHENTICATED,
]);

const refusals: ReadonlyMap<RpcStatus, ClerkErrorCode> = new Map([
  [RpcStatus.INVALID_ARGUMENT, "INVALID_ARGUMENT"],
  [RpcStatus.PERMISSION_DENIED, "PERMISSION_DENIED"],
  [RpcStatus.UNAUTHENTICATED, "UNAUTHENTICATED"],
  [RpcStatus.FAILED_PRECONDITION, "NOT_SUPPORTED"],
]);

/** RESOURCE_EXHAUSTED means that the text names a limit, or else that the node is overloaded. */
const limits: readonly (readonly [RegExp, ClerkErrorCode])[] = [
  [/max(Request|Reply|Header)Bytes/, "TOO_LARGE"],
  [/maxDataBytes/, "STORE_FULL"],
];

export function mayHaveExecuted({ sent, status, text }: AttemptFailure): boolean {
  // There is a reply only after the request was executed.
  const isReplyTooLarge = status === RpcStatus.RESOURCE_EXHAUSTED && text.includes("maxReplyBytes");
  return sent && (!notExecuted.has(status) || isReplyTooLarge);
}

/**
 * A new cluster needs a moment to find out that all its nodes are new enough for all calls. So a refusal for
 * that reason counts only after this many pauses, which take about two seconds together.
 */
const versionPauses = 8;

/** @param pauses How often the call has waited before. */
export function remedyFor({ status, text }: AttemptFailure, pauses = 0): Remedy {
  if (status === RpcStatus.FAILED_PRECONDITION && pauses < versionPauses) return "wait";
  if (status !== RpcStatus.RESOURCE_EXHAUSTED) return refusals.get(status) ?? "nextNode";
  return limits.find(([name]) => name.test(text))?.[1] ?? "wait";
}

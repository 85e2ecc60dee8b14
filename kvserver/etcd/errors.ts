/** etcd's errors. Clients match on the message text, so it must be identical to etcd's. */
import { ClerkError, type ClerkErrorCode } from "../../clerk/errors.js";
import { RpcError, RpcStatus, statusName, withoutStack } from "../../rpc/api/status.js";
import { noCertificateText } from "../access/clients.js";

const errors = {
  emptyKey: [RpcStatus.INVALID_ARGUMENT, "key is not provided"],
  keyNotFound: [RpcStatus.INVALID_ARGUMENT, "key not found"],
  valueProvided: [RpcStatus.INVALID_ARGUMENT, "value is provided"],
  leaseProvided: [RpcStatus.INVALID_ARGUMENT, "lease is provided"],
  tooManyOperations: [RpcStatus.INVALID_ARGUMENT, "too many operations in txn request"],
  duplicateKey: [RpcStatus.INVALID_ARGUMENT, "duplicate key given in txn request"],
  invalidSort: [RpcStatus.INVALID_ARGUMENT, "invalid sort option"],
  compacted: [RpcStatus.OUT_OF_RANGE, "mvcc: required revision has been compacted"],
  futureRevision: [RpcStatus.OUT_OF_RANGE, "mvcc: required revision is a future revision"],
  noSpace: [RpcStatus.RESOURCE_EXHAUSTED, "mvcc: database space exceeded"],
  leaseNotFound: [RpcStatus.NOT_FOUND, "requested lease not found"],
  leaseExists: [RpcStatus.FAILED_PRECONDITION, "lease already exists"],
  ttlTooLarge: [RpcStatus.OUT_OF_RANGE, "too large lease TTL"],
  requestTooLarge: [RpcStatus.INVALID_ARGUMENT, "request is too large"],
  tooManyRequests: [RpcStatus.RESOURCE_EXHAUSTED, "too many requests"],
  timeout: [RpcStatus.UNAVAILABLE, "request timed out"],
  noLeader: [RpcStatus.UNAVAILABLE, "no leader"],
  stopped: [RpcStatus.UNAVAILABLE, "server stopped"],
  permissionDenied: [RpcStatus.PERMISSION_DENIED, "permission denied"],
  invalidManagement: [RpcStatus.INVALID_ARGUMENT, "invalid auth management"],
  userEmpty: [RpcStatus.INVALID_ARGUMENT, "user name is empty"],
  authFailed: [RpcStatus.INVALID_ARGUMENT, "authentication failed, invalid user ID or password"],
  authNotEnabled: [RpcStatus.FAILED_PRECONDITION, "authentication is not enabled"],
  noRootUser: [RpcStatus.FAILED_PRECONDITION, "root user does not exist"],
  noRootRole: [RpcStatus.FAILED_PRECONDITION, "root user does not have root role"],
  userExists: [RpcStatus.FAILED_PRECONDITION, "user name already exists"],
  userNotFound: [RpcStatus.FAILED_PRECONDITION, "user name not found"],
  roleExists: [RpcStatus.FAILED_PRECONDITION, "role name already exists"],
  roleNotFound: [RpcStatus.FAILED_PRECONDITION, "role name not found"],
  roleEmpty: [RpcStatus.INVALID_ARGUMENT, "role name is empty"],
  roleNotGranted: [RpcStatus.FAILED_PRECONDITION, "role is not granted to the user"],
  permissionNotGiven: [RpcStatus.INVALID_ARGUMENT, "permission not given"],
  permissionNotGranted: [RpcStatus.FAILED_PRECONDITION, "permission is not granted to the role"],
  memberNotFound: [RpcStatus.NOT_FOUND, "member not found"],
  badUrls: [RpcStatus.INVALID_ARGUMENT, "given member URLs are invalid"],
  notLeader: [RpcStatus.FAILED_PRECONDITION, "not leader"],
  badTransferee: [RpcStatus.FAILED_PRECONDITION, "bad leader transferee"],
  transferTimeout: [RpcStatus.UNKNOWN, "request timed out, leader transfer took too long"],
  invalidToken: [RpcStatus.UNAUTHENTICATED, "invalid auth token"],
} as const;

export type EtcdErrorName = keyof typeof errors;

export function etcdError(name: EtcdErrorName, cause?: unknown): RpcError {
  const [status, text] = errors[name];
  return withoutStack(() => new RpcError(status, `etcdserver: ${text}`, { cause }));
}

const ofClerk: Partial<Record<ClerkErrorCode, EtcdErrorName>> = {
  TOO_LARGE: "requestTooLarge",
  VALUE_TOO_LARGE: "requestTooLarge",
  STORE_FULL: "noSpace",
  LEASE_NOT_FOUND: "leaseNotFound",
  LEASE_EXISTS: "leaseExists",
  COMPACTED: "compacted",
  FUTURE_REVISION: "futureRevision",
  QUEUE_FULL: "tooManyRequests",
  PERMISSION_DENIED: "permissionDenied",
  UNREACHABLE: "timeout",
  TIMEOUT: "timeout",
  SESSION_EXPIRED: "timeout",
  CLOSED: "stopped",
};

/** Creates the error for an etcd feature that this store does not implement. */
export function unsupported(text: string): RpcError {
  return new RpcError(RpcStatus.UNIMPLEMENTED, `etcdserver: not supported: ${text}`);
}

/**
 * etcd implements locks and elections with an embedded client, which forwards an error's message but drops its status.
 * This does the same, but keeps the statuses that clients need for retry decisions.
 */
export function errorOfInnerClient(error: unknown): unknown {
  if (!(error instanceof RpcError) || passedOn.has(error.status)) return error;
  return new RpcError(RpcStatus.UNKNOWN, error.message, { cause: error });
}

const passedOn = new Set<RpcStatus>([RpcStatus.UNAVAILABLE, RpcStatus.CANCELLED]);

/** Converts a ClerkError to the corresponding etcd error. Other errors pass through. */
export function toEtcdError(error: unknown): unknown {
  if (!(error instanceof ClerkError)) return error;
  const name = ofClerk[error.code];
  if (name !== undefined) return etcdError(name, error);
  const status = error.code === "CANCELLED" ? RpcStatus.CANCELLED : RpcStatus.FAILED_PRECONDITION;
  return new RpcError(status, `etcdserver: ${error.message}`, { cause: error });
}

/**
 * Formats a watch's cancel reason the way grpc-go prints errors. Clients match on this text to detect an invalid token,
 * then reauthenticate and retry the watch.
 */
export function cancelReasonOf({ status, message }: RpcError): string {
  const words = statusName(status).split("_");
  const code = words.map((word) => `${word[0]}${word.slice(1).toLowerCase()}`).join("");
  return `rpc error: code = ${code} desc = ${message}`;
}

/** Creates the etcd error for a request that the store rejected as unauthorized or invalid. */
export function rejectionError(status: RpcStatus, text: string): RpcError {
  if (status === RpcStatus.PERMISSION_DENIED) return etcdError("permissionDenied");
  // etcd has no equivalent of the missing certificate error, so keep its explanation.
  if (status === RpcStatus.UNAUTHENTICATED && text !== noCertificateText)
    return etcdError("userEmpty");
  return new RpcError(status, `etcdserver: ${text}`);
}

export function throwEtcdError(error: unknown): never {
  throw toEtcdError(error);
}

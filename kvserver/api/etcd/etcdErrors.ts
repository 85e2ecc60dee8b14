/** etcd's errors. Clients match on the message text, so it must be identical to etcd's. */

import {
  RequestError,
  type RequestCallback,
  type RequestErrorReason,
} from "../../../cluster/requestError.js";
import { Outcome } from "../../../proto/keyValue.js";
import type { MprpcController } from "../../../rpc/mprpcController.js";
import { RpcError, RpcStatus, statusName, withoutStack } from "../../../rpc/status.js";
import { type StoreReply } from "../../store.js";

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
  corrupt: [RpcStatus.DATA_LOSS, "corrupt cluster"],
  leaseNotFound: [RpcStatus.NOT_FOUND, "requested lease not found"],
  leaseExists: [RpcStatus.FAILED_PRECONDITION, "lease already exists"],
  ttlTooLarge: [RpcStatus.OUT_OF_RANGE, "too large lease TTL"],
  requestTooLarge: [RpcStatus.INVALID_ARGUMENT, "request is too large"],
  timeout: [RpcStatus.UNAVAILABLE, "request timed out"],
  leaderChanged: [
    RpcStatus.UNAVAILABLE,
    "request timed out, possibly due to previous leader failure",
  ],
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
  urlsExist: [RpcStatus.FAILED_PRECONDITION, "Peer URLs already exists"],
  notLearner: [RpcStatus.FAILED_PRECONDITION, "can only promote a learner member"],
  learnerNotReady: [
    RpcStatus.FAILED_PRECONDITION,
    "can only promote a learner member which is in sync with leader",
  ],
  lastVoter: [
    RpcStatus.FAILED_PRECONDITION,
    "re-configuration failed due to not enough started members",
  ],
  badUrls: [RpcStatus.INVALID_ARGUMENT, "given member URLs are invalid"],
  notLeader: [RpcStatus.FAILED_PRECONDITION, "not leader"],
  badTransferee: [RpcStatus.FAILED_PRECONDITION, "bad leader transferee"],
  transferTimeout: [RpcStatus.UNKNOWN, "request timed out, leader transfer took too long"],
  invalidToken: [RpcStatus.UNAUTHENTICATED, "invalid auth token"],

  // etcd has no such errors.
  invalidCompare: [RpcStatus.INVALID_ARGUMENT, "unknown compare result or target"],
  tooManyKeys: [
    RpcStatus.RESOURCE_EXHAUSTED,
    "request visits too many keys: use smaller ranges, or raise maxKeysPerRequest",
  ],
  resultTooLarge: [
    RpcStatus.RESOURCE_EXHAUSTED,
    "response is too large: paginate with a limit, or raise maxResultBytes",
  ],
  // The status is not UNAVAILABLE, because etcdctl would retry that forever, without a message.
  staleSnapshot: [
    RpcStatus.FAILED_PRECONDITION,
    'no leader, so this node may be missing recent writes: to save its state anyway, run "npx mprpc-raft backup --stale FILE"',
  ],
  // The status is UNKNOWN, because clients neither retry it nor take it to mean that nothing was written.
  resultsLost: [
    RpcStatus.UNKNOWN,
    "the write was applied, but this node lacked the memory (maxResultBytes) or the history to return its results",
  ],
} as const;

type EtcdErrorName = keyof typeof errors;

export function etcdError(name: EtcdErrorName): RpcError {
  const [status, text] = errors[name];
  return withoutStack(() => new RpcError(status, `etcdserver: ${text}`));
}

/** Null keeps the store's status and message, which names the limit or the cause. */
const errorsByReason: Readonly<Record<RequestErrorReason, EtcdErrorName | null>> = {
  invalid: null,
  tooLarge: "requestTooLarge",
  unauthenticated: "userEmpty",
  noCertificate: null,
  denied: "permissionDenied",
  overloaded: null,
  storageFull: "noSpace",
  diskFull: "noSpace",
  corrupt: "corrupt",
  unsupported: null,
  notLeader: "noLeader",
  timeout: "timeout",
  leaderChanged: "leaderChanged",
  unavailable: null,
  canceled: null,
  internal: null,
};

const errorsByOutcome: Readonly<Record<Outcome, EtcdErrorName | null>> = {
  [Outcome.ok]: null,
  [Outcome.comparedFalse]: null,
  [Outcome.valueTooLarge]: "requestTooLarge",
  [Outcome.leaseNotFound]: "leaseNotFound",
  [Outcome.leaseExists]: "leaseExists",
  [Outcome.compacted]: "compacted",
  [Outcome.futureRevision]: "futureRevision",
  [Outcome.tooManyKeys]: "tooManyKeys",
  [Outcome.keyNotFound]: "keyNotFound",
  [Outcome.resultTooLarge]: "resultTooLarge",
  // No etcd request has these outcomes.
  [Outcome.denied]: "permissionDenied",
  [Outcome.wrongLeader]: "noLeader",
  [Outcome.sessionExpired]: "timeout",
  [Outcome.notANumber]: "valueProvided",
};

export function toEtcdError(error: RequestError, controller: MprpcController): RpcError {
  const { reason, status, message, cause } = error;
  // Clients reauthenticate only on this error, for example after a password reset.
  if (status === RpcStatus.UNAUTHENTICATED && controller.origin.principal !== undefined)
    return etcdError("invalidToken");
  const name = errorsByReason[reason];
  if (name !== null) return etcdError(name);
  return withoutStack(() => new RpcError(status, `etcdserver: ${message}`, { cause }));
}

/** Returns the etcd error for a store reply, or null if the request succeeded and has its results. */
export function findError(reply: object, controller: MprpcController): RpcError | null {
  if (reply instanceof RequestError) return toEtcdError(reply, controller);
  const { outcome = Outcome.ok, results } = reply as Partial<StoreReply>;
  const name = results === null ? "resultsLost" : errorsByOutcome[outcome];
  return name === null ? null : etcdError(name);
}

/** Adapts a store call to a promise that rejects with an etcd error. */
export function callStore<Reply extends object>(
  controller: MprpcController,
  call: (done: RequestCallback<Reply>) => void,
): Promise<Reply> {
  return new Promise((resolve, reject) =>
    call((reply) => {
      const error = findError(reply, controller);
      if (error === null) resolve(reply as Reply);
      else reject(error);
    }),
  );
}

/** Creates the error for an etcd feature that this store does not implement. */
export function unsupported(text: string): RpcError {
  return new RpcError(RpcStatus.UNIMPLEMENTED, `etcdserver: not supported: ${text}`);
}

/**
 * etcd implements locks and elections with an embedded client, which forwards an error's message but drops its status.
 * This does the same, but keeps the statuses that clients need for retry decisions.
 */
export function throwInnerClientError(error: unknown): never {
  if (!(error instanceof RpcError)) throw error;
  if (error.status === RpcStatus.UNAVAILABLE || error.status === RpcStatus.CANCELLED) throw error;
  throw new RpcError(RpcStatus.UNKNOWN, error.message, { cause: error });
}

/**
 * Formats a watch's cancel reason the way grpc-go prints errors. Clients match on this text to detect an invalid token,
 * then reauthenticate and retry the watch.
 */
export function toCancelReason({ status, message }: RpcError): string {
  return `rpc error: code = ${toGoCodeName(status)} desc = ${message}`;
}

/** Returns grpc-go's name for a status, such as "DeadlineExceeded". */
export function toGoCodeName(status: RpcStatus): string {
  if (status === RpcStatus.OK) return "OK";
  if (status === RpcStatus.CANCELLED) return "Canceled";
  const words = statusName(status).split("_");
  return words.map((word) => `${word[0]}${word.slice(1).toLowerCase()}`).join("");
}

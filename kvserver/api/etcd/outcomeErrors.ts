/** Generic HTTP and gRPC clients check only a call's status, so a failed `KeyValue` request must not have the status OK. */

import { Outcome } from "../../../proto/keyValue.js";
import { replicated } from "../../../proto/limits.js";
import type { RpcService } from "../../../rpc/service.js";
import { RpcError, RpcStatus, withoutStack } from "../../../rpc/status.js";
import type { KeyValueService } from "../native/keyValueService.js";

/** The reason is the outcome's name in proto/keyValue.proto. */
type Failure = readonly [status: RpcStatus, reason: string, explanation: string];

const failures: Readonly<Record<Outcome, Failure | null>> = {
  [Outcome.ok]: null,
  [Outcome.comparedFalse]: null,
  [Outcome.wrongLeader]: [
    RpcStatus.UNAVAILABLE,
    "WRONG_LEADER",
    "this node can't reach a leader; try another node",
  ],
  [Outcome.sessionExpired]: [
    RpcStatus.FAILED_PRECONDITION,
    "SESSION_EXPIRED",
    "the session is unknown or expired, or has applied a later request; open a new one, and check whether an earlier attempt was applied",
  ],
  [Outcome.valueTooLarge]: [
    RpcStatus.FAILED_PRECONDITION,
    "VALUE_TOO_LARGE",
    `the resulting value would exceed the limit of ${replicated.maxValueBytes} bytes; use several keys`,
  ],
  [Outcome.notANumber]: [
    RpcStatus.FAILED_PRECONDITION,
    "NOT_A_NUMBER",
    "the value is not a decimal integer, or it or the sum exceeds 2^53 - 1 in magnitude",
  ],
  [Outcome.leaseNotFound]: [
    RpcStatus.NOT_FOUND,
    "LEASE_NOT_FOUND",
    "the lease has expired or never existed; grant a new one",
  ],
  [Outcome.leaseExists]: [
    RpcStatus.ALREADY_EXISTS,
    "LEASE_EXISTS",
    "a lease with this ID already exists; choose another ID",
  ],
  [Outcome.compacted]: [
    RpcStatus.OUT_OF_RANGE,
    "COMPACTED",
    "the revision has been compacted; use a later one",
  ],
  [Outcome.futureRevision]: [
    RpcStatus.OUT_OF_RANGE,
    "FUTURE_REVISION",
    "this node has not reached the revision yet",
  ],
  [Outcome.tooManyKeys]: [
    RpcStatus.RESOURCE_EXHAUSTED,
    "TOO_MANY_KEYS",
    "the request visits too many keys; use smaller ranges, or raise maxKeysPerRequest",
  ],
  [Outcome.keyNotFound]: [
    RpcStatus.NOT_FOUND,
    "KEY_NOT_FOUND",
    "the key of a put with mustExist does not exist",
  ],
  [Outcome.resultTooLarge]: [
    RpcStatus.RESOURCE_EXHAUSTED,
    "RESULT_TOO_LARGE",
    "the results are too large; request fewer, or raise maxResultBytes",
  ],
  [Outcome.denied]: [RpcStatus.PERMISSION_DENIED, "DENIED", "the user lacks a permission"],
};

/** Fails each unary call whose outcome is a failure. `WriteBatch` keeps its replies, because it may be partly applied. */
export function withOutcomeErrors(service: KeyValueService): RpcService {
  return {
    descriptor: service.descriptor,
    maxRequestBytesInFlight: service.maxRequestBytesInFlight,
    callStream: (method, controller, request) => service.callStream(method, controller, request),
    callMethod(method, controller, request, done) {
      if (method.name === "WriteBatch")
        return service.callMethod(method, controller, request, done);
      service.callMethod(method, controller, request, (reply) => {
        const failure = reply === null ? null : failures[(reply as { outcome: Outcome }).outcome];
        if (failure === null) return done(reply);
        const [status, reason, explanation] = failure;
        controller.setThrown(
          withoutStack(() => new RpcError(status, `${reason}: ${explanation}`, { reason })),
        );
        done(null);
      });
    },
  };
}

/**
 * Restrictions in a cluster with C++ nodes (`commandCodec=boost`). The log may contain only commands that C++ nodes
 * apply with the same result. They track only the last RequestId per ClientId, and skip any write whose RequestId is
 * not greater.
 */
import { noBytes } from "../../lib/bytes.js";
import { RpcStatus } from "../../rpc/api/status.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import { rejectCall } from "../../rpc/server/rejectCall.js";
import { encodeBoostOp } from "./boostOp.js";
import { Outcome } from "../../proto/keyValue.js";
import type { Op } from "../op/op.js";
import type { PendingWrite } from "../service/proposals.js";
import { packOutcome } from "../state/packedOutcome.js";

type ReplyCallback = (response: unknown) => void;

const nothing = { key: noBytes, value: noBytes, clientId: noBytes, owner: noBytes };
const numbers = { requestId: 0, firstUnfinished: 0, logTimeMs: 0 };

/** Used as `RaftConfig.noop`. C++ nodes can't apply an empty command, so a new leader appends a Get instead. */
export const mixedNoop = encodeBoostOp({ operation: "Get", ...nothing, ...numbers });

/** Rejects a write that C++ replicas would skip. Returns true if it was rejected. */
export function rejectIncompatibleWrite(op: Op, write: PendingWrite): boolean {
  if (op.clientId.length === 0 || op.requestId <= 0) {
    const text =
      "in a cluster with C++ nodes, a write requires a ClientId and a RequestId of at least 1";
    write.reject(RpcStatus.INVALID_ARGUMENT, text);
  } else if (op.firstUnfinished > 0) {
    // Expire sessions that were opened before C++ nodes joined the cluster.
    write.applied(packOutcome(Outcome.sessionExpired, 0));
  } else return false;
  return true;
}

/** Rejects OpenSession: a session's writes may be logged out of order, and C++ nodes would skip some of them. */
export function rejectSession(controller: MprpcController, done: ReplyCallback): void {
  const text = "sessions are not supported in a cluster with C++ nodes (commandCodec=boost)";
  rejectCall(controller, done, RpcStatus.UNIMPLEMENTED, text);
}

/**
 * The log until the cluster version is raised, which `commandCodec=boost` prevents. It may contain only commands that
 * C++ nodes apply with the same result. They track only the last RequestId per ClientId, and skip any write whose
 * RequestId is not greater.
 */

import { RequestError } from "../../../cluster/requestError.js";
import { noBytes } from "../../../lib/bytes.js";
import { OperationKind, type Txn, type WriteRequest } from "../../../proto/keyValue.js";
import { createOperation } from "../../../proto/writeRequestCodec.js";
import { SessionAction } from "../log/entries.js";
import { isPlainWrite } from "../log/operationRules.js";
import { ArchiveError } from "./boostArchive.js";
import { encodeBoostOp, type Op } from "./boostOp.js";

/** What such a log may contain. The rules are less strict while a migrated cluster waits for its new version. */
export interface OpRules {
  readonly allowsCppNodes: boolean;
  /** @throws ArchiveError if a member would not apply the write. */
  encodeOp(op: Op): Uint8Array;
}

const nothing = {
  key: noBytes,
  value: noBytes,
  clientId: noBytes,
  requestId: 0,
  firstUnfinished: 0,
};

/** Used as `RaftConfig.noop`. C++ nodes can't apply an empty command, so a new leader appends a Get instead. */
export const mixedNoop = encodeBoostOp({ operation: "Get", ...nothing, logTimeMs: 0 });

const sessionOperations = {
  [SessionAction.open]: "OpenSession",
  [SessionAction.close]: "CloseSession",
} as const;

/** The equivalent of a Session entry. */
export function encodeSessionOp(
  action: SessionAction,
  clientId: Uint8Array,
  logTimeMs: number,
): Uint8Array {
  const operation = sessionOperations[action];
  return encodeBoostOp({ operation, ...nothing, clientId, logTimeMs: toOpTime(logTimeMs) });
}

/** The equivalent of a Write entry. Fails unless the write is a plain put or append that all replicas would apply. */
export function encodeWriteOp(
  request: WriteRequest,
  logTimeMs: number,
  rules: OpRules,
): Uint8Array | RequestError {
  const { clientId, requestId, firstUnfinished } = request;
  if (!isPlainWrite(request)) {
    const text =
      "a cluster in C++-compatible mode (a node has commandCodec=boost) accepts only single puts and appends, without leases or TTLs";
    return RequestError.of("unsupported", text);
  }
  const { kind, key, value } = request.operations[0]!;
  const operation = kind === OperationKind.put ? "Put" : "Append";
  const op: Op = {
    operation,
    key,
    value,
    clientId,
    requestId,
    firstUnfinished,
    logTimeMs: toOpTime(logTimeMs),
  };
  try {
    return rules.encodeOp(op);
  } catch (error) {
    if (!(error instanceof ArchiveError)) throw error;
    return RequestError.of("invalid", error.message);
  }
}

/** Returns the transaction that is equivalent to a Put or an Append. For any other op, it is empty. */
export function toTxn({ operation, key, value }: Op): Txn {
  const kind = operation === "Put" ? OperationKind.put : OperationKind.append;
  const isWrite = operation === "Put" || operation === "Append";
  const operations = isWrite ? [{ ...createOperation(kind), key, value }] : [];
  return { compares: [], operations, otherwise: [] };
}

/** A log time of 0 would mark the op as one from a C++ leader. */
function toOpTime(logTimeMs: number): number {
  return Math.max(1, logTimeMs);
}

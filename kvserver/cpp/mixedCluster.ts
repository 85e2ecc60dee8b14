/**
 * Restrictions in a cluster with C++ nodes (`commandCodec=boost`). The log may contain only commands that C++ nodes
 * apply with the same result. They track only the last RequestId per ClientId, and skip any write whose RequestId is
 * not greater.
 */
import { noBytes } from "../../lib/bytes.js";
import { OperationKind, type WriteRequest } from "../../proto/keyValue.js";
import { OpCodecError, type Op } from "../op/op.js";
import { encodeOp } from "../op/opCodec.js";
import type { KvOptions } from "../options.js";
import { StoreError } from "../service/storeError.js";
import { encodeBoostOp } from "./boostOp.js";

type CommandCodec = KvOptions["commandCodec"];

const nothing = { key: noBytes, value: noBytes, clientId: noBytes, owner: noBytes };
const numbers = { requestId: 0, firstUnfinished: 0, logTimeMs: 0 };

/** Used as `RaftConfig.noop`. C++ nodes can't apply an empty command, so a new leader appends a Get instead. */
export const mixedNoop = encodeBoostOp({ operation: "Get", ...nothing, ...numbers });

/** Converts a write to an `Op`. @throws StoreError unless it is a plain put or append that C++ replicas would apply. */
export function toOp(request: WriteRequest, logTimeMs: number, codec: CommandCodec): Op {
  const { clientId, requestId, firstUnfinished } = request;
  if (!isPlainWrite(request)) {
    const text =
      "a cluster in C++-compatible mode (a node has commandCodec=boost) accepts only single puts and appends, without leases or TTLs";
    throw StoreError.of("unsupported", text);
  }
  if (codec === "boost" && (clientId.length === 0 || requestId <= 0)) {
    const text =
      "in a cluster with C++ nodes, a write requires a ClientId and a RequestId of at least 1";
    throw StoreError.of("invalid", text);
  }
  const { kind, key, value } = request.operations[0]!;
  const operation = kind === OperationKind.put ? "Put" : "Append";
  return { operation, key, value, clientId, owner: noBytes, requestId, firstUnfinished, logTimeMs };
}

function isPlainWrite({ compares, operations, otherwise }: WriteRequest): boolean {
  if (operations.length !== 1 || compares.length + otherwise.length > 0) return false;
  const { kind, lease, ttlMs, keepValue, keepLease, previous, mustExist } = operations[0]!;
  if (kind !== OperationKind.put && kind !== OperationKind.append) return false;
  return !(lease.length > 0 || ttlMs > 0 || keepValue || keepLease || previous || mustExist);
}

/** @throws StoreError if the codec can't represent the op. */
export function encodeCompatibleOp(op: Op, codec: CommandCodec): Uint8Array {
  try {
    // A log time of 0 would mark the op as one from a C++ leader.
    const logTimeMs = codec === "boost" ? Math.max(1, op.logTimeMs) : op.logTimeMs;
    return encodeOp({ ...op, logTimeMs }, codec);
  } catch (error) {
    throw error instanceof OpCodecError ? StoreError.of("invalid", error.message) : error;
  }
}

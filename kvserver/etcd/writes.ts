/** Translates etcd puts and deletes, standalone or in transactions, into store operations. */
import { equalBytes, noBytes } from "../../lib/bytes.js";
import {
  areOverlapping,
  endOfKeys,
  isBeforeEnd,
  keyAfter,
  OperationKind,
  type KvOperation,
  type Range,
} from "../../proto/keyValue.js";
import type { Init } from "../../proto/keyValueCodecs.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import { kvDefaults } from "../options.js";
import { etcdError } from "./errors.js";
import type { etcdserverpb } from "./gen/messages.js";
import { leaseIdOf } from "./leaseIds.js";
import { rangeOf } from "./ranges.js";
import type { Store } from "./store.js";

/** A decoded transaction. Unlike the generated type, it declares all fields as present, including nested ones. */
export interface TxnRequest {
  readonly compare: readonly etcdserverpb.Compare[];
  readonly success: readonly RequestOp[];
  readonly failure: readonly RequestOp[];
}

/** Exactly one of these fields is set. */
export interface RequestOp {
  readonly request_range?: etcdserverpb.RangeRequest | null;
  readonly request_put?: etcdserverpb.PutRequest | null;
  readonly request_delete_range?: etcdserverpb.DeleteRangeRequest | null;
  readonly request_txn?: TxnRequest | null;
}

export function checkPut(request: etcdserverpb.PutRequest): void {
  if (request.key.length === 0) throw etcdError("emptyKey");
  if (request.key.length > kvDefaults.maxKeyBytes) throw etcdError("requestTooLarge");
  if (request.ignore_value && request.value.length > 0) throw etcdError("valueProvided");
  if (request.ignore_lease && request.lease !== 0n) throw etcdError("leaseProvided");
}

export function checkDelete({ key }: etcdserverpb.DeleteRangeRequest): void {
  if (key.length === 0) throw etcdError("emptyKey");
}

/** Returns true for a valid put without options. */
export function isPlain({
  key,
  lease,
  prev_kv,
  ignore_value,
  ignore_lease,
}: etcdserverpb.PutRequest): boolean {
  const isKey = key.length > 0 && key.length <= kvDefaults.maxKeyBytes;
  return isKey && lease === 0n && !prev_kv && !ignore_value && !ignore_lease;
}

/** Returns true if the put keeps the existing value or lease, and therefore requires the key to exist. */
export function keepsSomething(request: etcdserverpb.PutRequest): boolean {
  return request.ignore_value || request.ignore_lease;
}

/** @throws RpcError if the put refers to a lease that does not exist. */
export async function checkLease(
  store: Store,
  { lease }: etcdserverpb.PutRequest,
  controller: MprpcController,
): Promise<void> {
  if (lease === 0n) return;
  await store.catchUp(controller);
  if (store.kvServer.machine.leases.find(leaseIdOf(lease)) === 0) throw etcdError("leaseNotFound");
}

export function putOperation(request: etcdserverpb.PutRequest): Init<KvOperation> {
  const { key, value, lease, prev_kv, ignore_value, ignore_lease } = request;
  return {
    kind: OperationKind.put,
    key,
    value,
    lease: leaseIdOf(lease),
    previous: prev_kv,
    keepValue: ignore_value,
    keepLease: ignore_lease,
  };
}

export function deleteOperation({
  key,
  range_end,
  prev_kv,
}: etcdserverpb.DeleteRangeRequest): Init<KvOperation> & Range {
  return { kind: OperationKind.delete, ...rangeOf(key, range_end), previous: prev_kv };
}

/** Returns the range that an operation writes, or null for a read. */
export function rangeWritten({ request_put, request_delete_range }: RequestOp): Range | null {
  if (request_put) return { key: request_put.key, end: noBytes };
  if (!request_delete_range) return null;
  return rangeOf(request_delete_range.key, request_delete_range.range_end);
}

/** Subtracts `others` from `range` and returns the remaining subranges. */
export function without(range: Range, others: readonly Range[]): readonly Range[] {
  return others.reduce<readonly Range[]>(
    (left, other) => left.flatMap((part) => withoutOne(part, other)),
    [range],
  );
}

function withoutOne(range: Range, other: Range): Range[] {
  if (!areOverlapping(range, other)) return [range];
  const left: Range[] = [];
  if (Buffer.compare(range.key, other.key) < 0) left.push({ key: range.key, end: other.key });
  const rest = other.end.length === 0 ? keyAfter(other.key) : other.end;
  // A range end of "\0" means the end of the keyspace.
  if (!equalBytes(rest, endOfKeys) && isBeforeEnd(rest, range))
    left.push({ key: rest, end: range.end });
  return left;
}

/** Validates `KV` requests as etcd does, with the same errors in the same order, and translates them. */

import { findFirst } from "../../../lib/binarySearch.js";
import { noBytes, toLatin1 } from "../../../lib/bytes.js";
import {
  OperationKind,
  Relation,
  SortBy,
  Target,
  type Compare,
  type KvOperation,
  type RangeRead,
  type Txn,
} from "../../../proto/keyValue.js";
import { replicated } from "../../../proto/limits.js";
import { createOperation } from "../../../proto/writeRequestCodec.js";
import { kvDefaults } from "../../options.js";
import { toLeaseId, toNumber, toRange } from "./convert.js";
import { etcdError } from "./etcdErrors.js";
import { etcdserverpb as pb } from "./gen/messages.js";

const { SortOrder, SortTarget } = pb.RangeRequest;
const { CompareResult, CompareTarget } = pb.Compare;

const sortOrders: Readonly<Record<number, SortBy>> = {
  [SortTarget.KEY]: SortBy.key,
  [SortTarget.VERSION]: SortBy.version,
  [SortTarget.CREATE]: SortBy.createRevision,
  [SortTarget.MOD]: SortBy.modRevision,
  [SortTarget.VALUE]: SortBy.value,
};

const relations: Readonly<Record<number, Relation>> = {
  [CompareResult.EQUAL]: Relation.equal,
  [CompareResult.GREATER]: Relation.greater,
  [CompareResult.LESS]: Relation.less,
  [CompareResult.NOT_EQUAL]: Relation.notEqual,
};

export function toRead(request: pb.RangeRequest): RangeRead {
  const { key, end } = toRange(requireKey(request.key), request.range_end);
  const sortBy = sortOrders[request.sort_target];
  if (sortBy === undefined || !(request.sort_order in SortOrder)) throw etcdError("invalidSort");
  return {
    key,
    end,
    limit: Math.max(0, toNumber(request.limit)),
    reverse: request.sort_order === SortOrder.DESCEND,
    keysOnly: request.keys_only,
    countOnly: request.count_only,
    withCount: true,
    revision: Math.max(0, toNumber(request.revision)),
    sortBy,
    minModRevision: toNumber(request.min_mod_revision),
    maxModRevision: toNumber(request.max_mod_revision),
    minCreateRevision: toNumber(request.min_create_revision),
    maxCreateRevision: toNumber(request.max_create_revision),
  };
}

export function toPut(request: pb.PutRequest): KvOperation {
  const { key, value, lease, ignore_value, ignore_lease } = request;
  const put = createOperation(OperationKind.put);
  put.key = requireKey(key);
  if (key.length > kvDefaults.maxKeyBytes || value.length > replicated.maxValueBytes)
    throw etcdError("requestTooLarge");
  if (ignore_value && value.length > 0) throw etcdError("valueProvided");
  if (ignore_lease && lease !== 0n) throw etcdError("leaseProvided");
  put.value = value;
  put.lease = toLeaseId(lease);
  put.previous = request.prev_kv;
  put.keepValue = ignore_value;
  put.keepLease = ignore_lease;
  put.mustExist = ignore_value || ignore_lease;
  return put;
}

export function toDelete(request: pb.DeleteRangeRequest): KvOperation {
  const range = toRange(requireKey(request.key), request.range_end);
  return { ...createOperation(OperationKind.delete), ...range, previous: request.prev_kv };
}

/** `stale` is true if the transaction has operations, and all of them are serializable ranges. */
export function toTxn(request: pb.TxnRequest): { txn: Txn; stale: boolean } {
  const putKeys = new Set<string>();
  let items = 0;
  let mayOverlap = false;

  function translate({ compare, success, failure }: typeof request, depth: number): Txn {
    items += compare.length + success.length + failure.length;
    if (depth > replicated.maxTxnDepth || items > replicated.maxTxnItems)
      throw etcdError("tooManyOperations");
    return {
      compares: compare.map(toCompare),
      operations: success.map((each) => toOperation(each, depth)),
      otherwise: failure.map((each) => toOperation(each, depth)),
    };
  }

  function toOperation(op: pb.RequestOp, depth: number): KvOperation {
    if (op.request_put) {
      const put = toPut(op.request_put);
      const { size } = putKeys;
      if (putKeys.add(toLatin1(put.key)).size === size) mayOverlap = true;
      return put;
    }
    if (op.request_delete_range) {
      mayOverlap = true;
      return toDelete(op.request_delete_range);
    }
    if (op.request_range) {
      const read = toRead(op.request_range);
      return { ...createOperation(OperationKind.read), read };
    }
    if (!op.request_txn) throw etcdError("keyNotFound");
    const txn = translate(op.request_txn, depth + 1);
    return { ...createOperation(OperationKind.txn), txn };
  }

  const txn = translate(request, 0);
  if (mayOverlap) {
    const sortedKeys = [...putKeys].sort();
    checkOverlaps(txn.operations, sortedKeys);
    checkOverlaps(txn.otherwise, sortedKeys);
  }
  const all = [...request.success, ...request.failure];
  return { txn, stale: all.length > 0 && all.every((op) => op.request_range?.serializable) };
}

function toCompare(compare: pb.Compare): Compare {
  const { key, end } = toRange(requireKey(compare.key), compare.range_end);
  const relation = relations[compare.result];
  if (relation === undefined) throw etcdError("invalidCompare");
  const create = (target: Target, number?: bigint | null, value = noBytes): Compare => {
    return { key, end, target, relation, number: toNumber(number ?? 0n), value };
  };
  switch (compare.target) {
    case CompareTarget.VERSION:
      return create(Target.version, compare.version);
    case CompareTarget.CREATE:
      return create(Target.createRevision, compare.create_revision);
    case CompareTarget.MOD:
      return create(Target.modRevision, compare.mod_revision);
    case CompareTarget.VALUE:
      return create(Target.value, 0n, compare.value ?? noBytes);
    case CompareTarget.LEASE:
      return create(Target.lease, 0n, toLeaseId(compare.lease ?? 0n));
    default:
      throw etcdError("invalidCompare");
  }
}

function requireKey(key: Uint8Array): Uint8Array {
  if (key.length === 0) throw etcdError("emptyKey");
  return key;
}

/**
 * Rejects a branch that puts a key twice, or both puts and deletes it. Returns the keys that it puts and deletes as bit
 * sets over `sortedKeys`, which has at most `maxTxnItems` elements, so each operation costs a bounded amount of work.
 */
function checkOverlaps(
  operations: readonly KvOperation[],
  sortedKeys: readonly string[],
): { puts: bigint; deletes: bigint } {
  let [puts, deletes] = [0n, 0n];
  const addPuts = (keys: bigint): void => {
    if ((keys & (puts | deletes)) !== 0n) throw etcdError("duplicateKey");
    puts |= keys;
  };
  // Like etcd, this takes an `end` of "\0" literally, and compares a nested put only with earlier nested deletes.
  const select = ({ key, end }: KvOperation): bigint => {
    const from = toLatin1(key);
    const first = countBefore(sortedKeys, from);
    const last = countBefore(sortedKeys, end.length === 0 ? `${from}\0` : toLatin1(end));
    return last > first ? (1n << BigInt(last)) - (1n << BigInt(first)) : 0n;
  };
  for (const each of operations) if (each.kind === OperationKind.delete) deletes |= select(each);
  for (const { txn } of operations) {
    if (txn === null) continue;
    // Only one of the two branches runs, so they may write the same keys.
    const then = checkOverlaps(txn.operations, sortedKeys);
    const otherwise = checkOverlaps(txn.otherwise, sortedKeys);
    addPuts(then.puts | otherwise.puts);
    deletes |= then.deletes | otherwise.deletes;
  }
  for (const each of operations) if (each.kind === OperationKind.put) addPuts(select(each));
  return { puts, deletes };
}

function countBefore(sortedKeys: readonly string[], key: string): number {
  return findFirst(0, sortedKeys.length, (at) => sortedKeys[at]! >= key);
}

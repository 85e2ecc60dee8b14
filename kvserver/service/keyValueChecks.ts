/**
 * Stateless validation of `KeyValue` requests. Each check returns an error message, or null if the request is valid.
 * Writes are logged verbatim, so this is the last chance to keep an invalid one out of the log.
 */
import {
  endOfKeys,
  isBeforeEnd,
  operationFields,
  OperationKind,
  operationKinds,
  Relation,
  Target,
  type Compare,
  type KeepAliveRequest,
  type KvOperation,
  type Range,
  type RangeRead,
  type ReadRequest,
  type WatchRequest,
  type WriteRequest,
} from "../../proto/keyValue.js";
import { equalBytes, toLatin1 } from "../../lib/bytes.js";
import { maxLeaseIdBytes } from "../state/sharedLeases.js";
import { checkClientId, checkKey, checkRequestId, checkValue } from "./requestChecks.js";

export function checkWrite(request: WriteRequest, maxKeyBytes: number): string | null {
  const { clientId, requestId, firstUnfinished, compares, operations, otherwise } = request;
  return (
    checkRequestId(requestId, firstUnfinished) ??
    checkClientId(clientId) ??
    findFirstError("compares", compares, checkCompare, maxKeyBytes) ??
    checkOperations("operations", operations, maxKeyBytes) ??
    checkOperations("otherwise", otherwise, maxKeyBytes)
  );
}

export function checkRead(request: ReadRequest, maxKeyBytes: number): string | null {
  const { reads, revision, maxAgeMs } = request;
  if (revision < 0) return `revision must not be negative (got ${revision})`;
  if (maxAgeMs < 0) return `max_age_ms must not be negative (got ${maxAgeMs})`;
  return findFirstError("reads", reads, checkRangeRead, maxKeyBytes);
}

export function checkWatch({ ranges, from }: WatchRequest, maxKeyBytes: number): string | null {
  if (from < 0) return `revision must not be negative (got ${from})`;
  if (ranges.length === 0) return "a watch requires at least one range";
  return findFirstError("ranges", ranges, checkRange, maxKeyBytes);
}

export function checkKeepAlive({ leases }: KeepAliveRequest): string | null {
  return findFirstError("leases", leases, checkLeaseId, 0);
}

function findFirstError<T>(
  name: string,
  items: readonly T[],
  check: (item: T, maxKeyBytes: number) => string | null,
  maxKeyBytes: number,
): string | null {
  for (let i = 0; i < items.length; i++) {
    const error = check(items[i]!, maxKeyBytes);
    if (error !== null) return `${name}[${i}]: ${error}`;
  }
  return null;
}

// --- keys, ranges and leases

function checkRange(range: Range, maxKeyBytes: number): string | null {
  const { key, end } = range;
  // Paging continues from the last key plus one byte, so a bound may be one byte longer than a key.
  const maxBoundBytes = maxKeyBytes + 1;
  const error = checkKey(key, maxBoundBytes) ?? checkKey(end, maxBoundBytes);
  if (error !== null || end.length === 0 || equalBytes(range.end, endOfKeys)) return error;
  return Buffer.compare(end, key) < 0 ? "range end is before its start key" : null;
}

function isEmpty(range: Range): boolean {
  return (
    range.end.length > 0 && !equalBytes(range.end, endOfKeys) && equalBytes(range.key, range.end)
  );
}

function checkRangeRead(read: RangeRead, maxKeyBytes: number): string | null {
  if (read.limit < 0) return `limit must not be negative (got ${read.limit})`;
  return checkRange(read, maxKeyBytes);
}

function checkLeaseId(id: Uint8Array): string | null {
  if (id.length > 0 && id.length <= maxLeaseIdBytes) return null;
  return `lease ID must be 1 to ${maxLeaseIdBytes} bytes (got ${id.length})`;
}

// --- comparisons

const maxTarget = Math.max(...Object.values(Target));
const maxRelation = Math.max(...Object.values(Relation));

function checkCompare(compare: Compare, maxKeyBytes: number): string | null {
  const { target, relation, value } = compare;
  if (!(target >= 0 && target <= maxTarget)) return `unknown target ${target}`;
  if (!(relation >= 0 && relation <= maxRelation)) return `unknown relation ${relation}`;
  return checkRange(compare, maxKeyBytes) ?? checkValue(value);
}

// --- operations

function getFieldMask(operation: KvOperation): number {
  const field = operationFields;
  return (
    (operation.key.length > 0 ? field.key : 0) |
    (operation.value.length > 0 ? field.value : 0) |
    (operation.end.length > 0 ? field.end : 0) |
    (operation.lease.length > 0 ? field.lease : 0) |
    (operation.ttlMs === 0 ? 0 : field.ttl_ms) |
    (operation.keepValue ? field.keep_value : 0) |
    (operation.keepLease ? field.keep_lease : 0) |
    (operation.number === 0 ? 0 : field.number) |
    (operation.read === null ? 0 : field.read) |
    (operation.previous ? field.previous : 0)
  );
}

function checkOperations(
  name: string,
  operations: readonly KvOperation[],
  maxKeyBytes: number,
): string | null {
  const error = findFirstError(name, operations, checkOperation, maxKeyBytes);
  if (error !== null || operations.length < 2) return error;
  return (
    checkCompact(name, operations) ??
    checkDifferentKeys(name, operations) ??
    checkDifferentLeases(name, operations)
  );
}

function checkOperation(operation: KvOperation, maxKeyBytes: number): string | null {
  const kind = operationKinds[operation.kind] as (typeof operationKinds)[OperationKind] | undefined;
  if (kind === undefined) return `unknown operation kind ${operation.kind}`;
  const { name, fields, needed = 0 } = kind;
  const present = getFieldMask(operation);
  if ((present & ~fields) !== 0)
    return `${name} does not accept ${getFieldName(present & ~fields)}`;
  if ((needed & ~present) !== 0) return `${name} requires ${getFieldName(needed & ~present)}`;
  const { key, value, lease, ttlMs, read, end } = operation;
  if (ttlMs < 0) return `ttl_ms must not be negative (got ${ttlMs})`;
  return (
    (lease.length > 0 ? checkLeaseId(lease) : null) ??
    (operation.kind === OperationKind.put ? checkLifetime(present) : null) ??
    (read === null ? null : checkRangeRead(read, maxKeyBytes)) ??
    (end.length > 0
      ? checkRange(operation, maxKeyBytes)
      : (checkKey(key, maxKeyBytes) ?? checkValue(value)))
  );
}

function getFieldName(fields: number): string {
  return Object.entries(operationFields).find(([, bit]) => (fields & bit) !== 0)![0];
}

/** `lease`, `ttl_ms` and `keep_lease` are mutually exclusive. */
function checkLifetime(present: number): string | null {
  const lifetime =
    present & (operationFields.lease | operationFields.ttl_ms | operationFields.keep_lease);
  if ((lifetime & (lifetime - 1)) === 0) return null;
  return "PUT accepts only one of `lease`, `ttl_ms` and `keep_lease`";
}

// --- conflicting operations

/** A write operation and its index in the request. */
interface Step {
  readonly index: number;
  readonly operation: KvOperation;
}

function selectSteps(
  operations: readonly KvOperation[],
  ...wanted: readonly OperationKind[]
): Step[] {
  const steps = operations.map((operation, index) => ({ index, operation }));
  return steps.filter(({ operation }) => wanted.includes(operation.kind));
}

/**
 * Rejects COMPACT combined with other operations. After a restart, the history floor may be higher, so a replayed
 * COMPACT can fail although it originally succeeded. That would also abort the rest of its transaction.
 */
function checkCompact(name: string, operations: readonly KvOperation[]): string | null {
  const index = operations.findIndex(({ kind }) => kind === OperationKind.compact);
  return index < 0 ? null : `${name}[${index}]: COMPACT must be the only operation`;
}

function checkDifferentKeys(name: string, operations: readonly KvOperation[]): string | null {
  const { put, append, add, delete: remove } = OperationKind;
  const steps = selectSteps(operations, put, append, add, remove).filter(
    ({ operation }) => !isEmpty(operation),
  );
  steps.sort((a, b) => Buffer.compare(a.operation.key, b.operation.key));
  for (let i = 1; i < steps.length; i++) {
    const [before, after] = [steps[i - 1]!, steps[i]!];
    if (isBeforeEnd(after.operation.key, before.operation))
      return `${name}[${before.index}] and ${name}[${after.index}] write the same key`;
  }
  return null;
}

function checkDifferentLeases(name: string, operations: readonly KvOperation[]): string | null {
  const indexes = new Map<string, number>();
  for (const { index, operation } of selectSteps(
    operations,
    OperationKind.grant,
    OperationKind.revoke,
  )) {
    const id = toLatin1(operation.lease);
    const before = indexes.get(id);
    if (before !== undefined)
      return `${name}[${before}] and ${name}[${index}] grant or revoke the same lease`;
    indexes.set(id, index);
  }
  return null;
}

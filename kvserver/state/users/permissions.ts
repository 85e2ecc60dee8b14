/**
 * Permission checks for requests. Each returns the first missing permission, or null. A range must be permitted in
 * full: results are never filtered.
 */

import { equalBytes, noBytes, toHex } from "../../../lib/bytes.js";
import { quoteKey } from "../../../lib/escape.js";
import {
  endOfKeys,
  isPrefixRange,
  type KvOperation,
  type Range,
  type Txn,
  type WriteRequest,
  OperationKind,
} from "../../../proto/keyValue.js";
import { replicated } from "../../../proto/limits.js";
import { canWrite, operationRules } from "../log/operationRules.js";
import type { KeyValueState } from "../results.js";
import type { User } from "./users.js";

type LeaseCheck = (id: Uint8Array) => Denial | null;

type KeyPermission = "read" | "write";

export interface Denial {
  readonly permission: KeyPermission | "admin";
  /** The resource that access was denied to, such as `key "a"`. Never reveals keys that are not in the request. */
  readonly target: string;
  /** Whether checking the request would take too much work, so that a smaller one may be allowed. */
  readonly isOverLimit?: boolean;
}

/** The default TTL of a session in etcd's Go client. */
const maxObserverTtlMs = 60_000;

const forbiddenKeys = "has keys that it may not write";
const tooManyKeys = `it did not grant: a request may use such leases with at most ${replicated.maxCheckedLeaseKeys} keys`;

/** Checks both branches, as etcd does. Revoking a lease also requires access to its keys; see `Evaluation`. */
export function checkTxn(txn: WriteRequest, user: User, state: KeyValueState): Denial | null {
  const denial = checkBranches(txn, user, createLeaseCheck(user, state, false));
  // `checkWriter` comes last, because the errors of the other checks are more helpful: they name the key.
  return denial ?? (canWrite(txn) && !isObserverLease(txn, user) ? checkWriter(user) : null);
}

/** Returns the denial of each write in a batch. The writes share the bound on the work of checking leases. */
export function checkEach(
  writes: readonly Txn[],
  user: User,
  state: KeyValueState,
): (Denial | null)[] {
  const checkLease = createLeaseCheck(user, state, false);
  return writes.map((write) => checkBranches(write, user, checkLease) ?? checkWriter(user));
}

/** etcd's clients open a session even to observe an election, so a reader may grant or revoke one short lease at a time. */
function isObserverLease(
  { clientId, compares, operations, otherwise }: WriteRequest,
  user: User,
): boolean {
  if (
    user.read.isEmpty ||
    clientId.length + compares.length + otherwise.length > 0 ||
    operations.length > 1
  )
    return false;
  const { kind, ttlMs } = operations[0]!;
  return (
    kind === OperationKind.revoke || (kind === OperationKind.grant && ttlMs <= maxObserverTtlMs)
  );
}

export function checkReads(ranges: readonly Range[], user: User): Denial | null {
  return findDenial(ranges, (range) => checkRangeAccess("read", range, user));
}

export function checkLeases(
  ids: readonly Uint8Array[],
  user: User,
  state: KeyValueState,
): Denial | null {
  return (
    findDenial(ids, createLeaseCheck(user, state, true)) ??
    (user.read.isEmpty ? checkWriter(user) : null)
  );
}

function checkRangeAccess(permission: KeyPermission, range: Range, user: User): Denial | null {
  return user[permission].includes(range) ? null : { permission, target: describeRange(range) };
}

/** Every entry in the log costs all replicas time and space, so it requires write permission for at least one key. */
export function checkWriter(user: User): Denial | null {
  return user.write.isEmpty ? { permission: "write", target: "any key" } : null;
}

export function formatDenial(user: User, { permission, target }: Denial): string {
  return `user "${user.name}" has no ${permission} permission for ${target}`;
}

function checkBranches(txn: Txn, user: User, checkLease: LeaseCheck): Denial | null {
  const check = (operation: KvOperation): Denial | null =>
    checkOperation(operation, user, checkLease);
  return (
    checkReads(txn.compares, user) ??
    findDenial(txn.operations, check) ??
    findDenial(txn.otherwise, check)
  );
}

function checkOperation(operation: KvOperation, user: User, checkLease: LeaseCheck): Denial | null {
  const rules = operationRules[operation.kind];
  const { writes, reads, lease, txn, isAdminOnly } = rules.getPermissions(operation);
  if (isAdminOnly === true) return { permission: "admin", target: rules.name };
  return (
    (writes === undefined ? null : checkRangeAccess("write", writes, user)) ??
    (reads === undefined ? null : checkRangeAccess("read", reads, user)) ??
    (lease === undefined || lease.length === 0 ? null : checkLease(lease)) ??
    (txn === undefined ? null : checkBranches(txn, user, checkLease))
  );
}

/**
 * Returns the check of one request for attaching keys to a lease, renewing it or revoking it. As in etcd, the user must
 * be allowed to write all of its keys, so a user who loses that permission also loses its locks. There are two differences:
 *
 * - A lease without keys is reserved for its owner. Any user could otherwise revoke it, or take it over by attaching a key.
 * - The cost is bounded. The owner's keys are therefore checked only in renewals, and only as far as the bound allows.
 */
function createLeaseCheck(
  user: User,
  { leases, data }: KeyValueState,
  isRenewal: boolean,
): LeaseCheck {
  const { maxCheckedLeaseKeys } = replicated;
  let checkedKeys = 0;
  let verdicts: Map<number, string | null> | undefined;
  const findObstacle = (lease: number, isOwner: boolean): string | null => {
    const keyCount = leases.keyCount(lease);
    if (keyCount === 0)
      return isOwner || leases.getOwner(lease) === "" ? null : "belongs to another user";
    if (user.write.isAll) return null;
    if ((checkedKeys += keyCount) > maxCheckedLeaseKeys) {
      if (isOwner) return user.write.isEmpty ? forbiddenKeys : null;
      return tooManyKeys;
    }
    for (const key of leases.getKeys(lease, data))
      if (!user.write.includes({ key, end: noBytes })) return forbiddenKeys;
    return null;
  };
  return (id) => {
    const lease = leases.find(id);
    if (lease === 0) return null;
    const isOwner = leases.getOwner(lease) === user.name;
    if (isOwner && !isRenewal) return null;
    verdicts ??= new Map();
    if (!verdicts.has(lease)) verdicts.set(lease, findObstacle(lease, isOwner));
    const obstacle = verdicts.get(lease);
    if (obstacle === null) return null;
    const target = `lease ${toHex(id)}, which ${obstacle}`;
    return { permission: "write", target, isOverLimit: obstacle === tooManyKeys };
  };
}

function findDenial<T>(items: readonly T[], check: (item: T) => Denial | null): Denial | null {
  for (const item of items) {
    const denial = check(item);
    if (denial !== null) return denial;
  }
  return null;
}

function describeRange({ key, end }: Range): string {
  if (end.length === 0) return `key ${quoteKey(key)}`;
  if (isPrefixRange({ key, end })) return `all keys with prefix ${quoteKey(key)}`;
  const to = equalBytes(end, endOfKeys) ? "" : ` to ${quoteKey(end)}`;
  return `all keys from ${quoteKey(key)}${to}`;
}

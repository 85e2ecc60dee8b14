/**
 * Permission checks for requests. Each returns the first missing permission, or null. A range must be permitted in
 * full: results are never filtered.
 */
import { equalBytes, toHex } from "../../../lib/bytes.js";
import { escapeBytes } from "../../../lib/escape.js";
import {
  endOfKeys,
  isPrefixRange,
  type KvOperation,
  type Range,
  type Txn,
} from "../../../proto/keyValue.js";
import { canWrite, operationRules } from "../log/operationRules.js";
import type { LeaseTable } from "../leases.js";
import type { User } from "./users.js";

type LeaseOwners = Pick<LeaseTable, "find" | "getOwner">;

type KeyPermission = "read" | "write";

export interface Denial {
  readonly permission: KeyPermission | "admin";
  /** The resource that access was denied to, such as `key "a"`. Never reveals keys that are not in the request. */
  readonly target: string;
}

/** Longer keys are truncated in error messages. */
const maxQuotedKeyBytes = 200;

/** Checks both branches, as etcd does. Revoking a lease also requires access to its keys; see `Evaluation`. */
export function checkTxn(txn: Txn, user: User, leases: LeaseOwners): Denial | null {
  // Even a write that modifies nothing creates a log entry. Checked last, because the other errors name the key.
  return checkBranches(txn, user, leases) ?? (canWrite(txn) ? checkWriter(user) : null);
}

export function checkReads(ranges: readonly Range[], user: User): Denial | null {
  return findDenial(ranges, (range) => checkRangeAccess("read", range, user));
}

export function checkLeases(
  ids: readonly Uint8Array[],
  user: User,
  leases: LeaseOwners,
): Denial | null {
  return findDenial(ids, (id) => checkLease(id, user, leases)) ?? checkWriter(user);
}

function checkRangeAccess(permission: KeyPermission, range: Range, user: User): Denial | null {
  return user[permission].includes(range) ? null : { permission, target: describeRange(range) };
}

/** Log entries, leases and sessions require write permission for at least one key. */
export function checkWriter(user: User): Denial | null {
  return user.write.isEmpty ? { permission: "write", target: "any key" } : null;
}

export function formatDenial(user: User, { permission, target }: Denial): string {
  return `user "${user.name}" has no ${permission} permission for ${target}`;
}

function checkBranches(txn: Txn, user: User, leases: LeaseOwners): Denial | null {
  const check = (operation: KvOperation): Denial | null => checkOperation(operation, user, leases);
  return (
    checkReads(txn.compares, user) ??
    findDenial(txn.operations, check) ??
    findDenial(txn.otherwise, check)
  );
}

function checkOperation(operation: KvOperation, user: User, leases: LeaseOwners): Denial | null {
  const rules = operationRules[operation.kind];
  const { writes, reads, lease, txn, isAdminOnly } = rules.getPermissions(operation);
  if (isAdminOnly === true) return { permission: "admin", target: rules.name };
  return (
    (writes === undefined ? null : checkRangeAccess("write", writes, user)) ??
    (reads === undefined ? null : checkRangeAccess("read", reads, user)) ??
    (lease === undefined ? null : checkLease(lease, user, leases)) ??
    (txn === undefined ? null : checkBranches(txn, user, leases))
  );
}

/**
 * Only its owner may attach keys to a lease, renew it or revoke it. Any writer may use a lease that an anonymous client
 * granted before access control was enabled, or refer to one that does not exist.
 */
function checkLease(id: Uint8Array, user: User, leases: LeaseOwners): Denial | null {
  const lease = leases.find(id);
  const owner = lease === 0 ? "" : leases.getOwner(lease);
  if (owner === "" || owner === user.name) return null;
  return { permission: "write", target: `lease ${toHex(id)}, which belongs to another user` };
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

function quoteKey(key: Uint8Array): string {
  const ellipsis = key.length > maxQuotedKeyBytes ? "..." : "";
  return `"${escapeBytes(key.subarray(0, maxQuotedKeyBytes))}${ellipsis}"`;
}

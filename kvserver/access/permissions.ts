/**
 * Permission checks for requests. Each returns the first missing permission, or null. A range must be permitted in
 * full: results are never filtered.
 */
import { equalBytes, toHex, noBytes } from "../../lib/bytes.js";
import { escapeBytes } from "../../lib/escape.js";
import {
  endOfKeys,
  isPrefixRange,
  OperationKind,
  type KvOperation,
  type Range,
  type WriteRequest,
} from "../../proto/keyValue.js";
import type { KvStateMachine } from "../state/stateMachine.js";
import type { User } from "./users.js";

export type LeasedState = Pick<KvStateMachine, "leases" | "data">;

type KeyPermission = "read" | "write";

export interface Denial {
  readonly permission: KeyPermission | "admin";
  /** The resource that access was denied to, such as `key "a"`. Never reveals keys that are not in the request. */
  readonly target: string;
}

/** Longer keys are truncated in error messages. */
const maxQuotedKeyBytes = 200;

export function checkWrite(
  { compares, operations, otherwise }: WriteRequest,
  user: User,
  state: LeasedState,
): Denial | null {
  return (
    checkReads(compares, user) ??
    checkOperations(operations, user, state) ??
    checkOperations(otherwise, user, state) ??
    // Even a request that modifies nothing creates a log entry. Checked last, because the other errors name the key.
    checkWriter(user)
  );
}

export function checkReads(ranges: readonly Range[], user: User): Denial | null {
  return findDenial(ranges, (range) => checkRangeAccess("read", range, user));
}

export function checkLeases(
  ids: readonly Uint8Array[],
  user: User,
  state: LeasedState,
): Denial | null {
  return findDenial(ids, (id) => checkLease("write", id, user, state)) ?? checkWriter(user);
}

export function checkRangeAccess(
  permission: KeyPermission,
  range: Range,
  user: User,
): Denial | null {
  return user[permission].includes(range) ? null : { permission, target: describeRange(range) };
}

/** Log entries, leases and sessions require write permission for at least one key. */
export function checkWriter(user: User): Denial | null {
  return user.write.isEmpty ? { permission: "write", target: "any key" } : null;
}

export function formatDenial(user: User, { permission, target }: Denial): string {
  return `user "${user.name}" has no ${permission} permission for ${target}`;
}

function checkOperations(
  operations: readonly KvOperation[],
  user: User,
  state: LeasedState,
): Denial | null {
  const usable = new Set<number>();
  return findDenial(operations, (operation) => checkOperation(operation, user, state, usable));
}

/** @param usable leases already authorized by earlier operations of the same request. */
function checkOperation(
  operation: KvOperation,
  user: User,
  state: LeasedState,
  usable: Set<number>,
): Denial | null {
  const { kind, read, lease } = operation;
  switch (kind) {
    case OperationKind.read:
      return checkRangeAccess("read", read!, user);
    case OperationKind.compact:
      return user.isAdmin ? null : { permission: "admin", target: "compaction" };
    case OperationKind.grant:
      return null;
    case OperationKind.revoke:
      // Revoking deletes the lease's keys, and the resulting revision reveals whether they had been overwritten.
      return checkLease("write", lease, user, state) ?? checkLease("read", lease, user, state);
    case OperationKind.put: {
      const denial =
        checkRangeAccess("write", operation, user) ??
        (revealsEntry(operation) ? checkRangeAccess("read", operation, user) : null);
      if (denial !== null || lease.length === 0 || usable.has(state.leases.find(lease)))
        return denial;
      usable.add(state.leases.find(lease));
      return checkLease("write", lease, user, state);
    }
    default:
      // Also require read permission, because the outcome or an unchanged revision reveals the previous value.
      return (
        checkRangeAccess("write", operation, user) ?? checkRangeAccess("read", operation, user)
      );
  }
}

/** Whether a put can leak information about the previous entry or, through lease expiry, about later writes. */
function revealsEntry({ previous, keepValue, keepLease, lease }: KvOperation): boolean {
  return previous || keepValue || keepLease || lease.length > 0;
}

/**
 * Requires the permission for every key attached to the lease: renewing or revoking it controls their lifetime, and
 * attaching a key can prevent others from renewing it. Any writer may refer to a nonexistent lease.
 */
function checkLease(
  permission: KeyPermission,
  id: Uint8Array,
  user: User,
  { leases, data }: LeasedState,
): Denial | null {
  const lease = leases.find(id);
  if (lease !== 0 && !user[permission].isAll)
    for (const key of leases.getKeys(lease, data))
      // Omit the key from the error, because the user may not be allowed to know that it exists.
      if (!user[permission].includes({ key, end: noBytes }))
        return { permission, target: `a key attached to lease ${toHex(id)}` };
  return null;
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

/** Reads the keys, leases, users and roles of an etcd cluster. */
import { toRangeGrant } from "../../api/etcd/authService.js";
import type { mvccpb } from "../../api/etcd/gen/messages.js";
import { AuthMethods, KVMethods, LeaseMethods } from "../../api/etcd/gen/services.js";
import {
  decodeDocument,
  encodeDocument,
  withRangeGrants,
  type AccessDocument,
} from "../../state/users/accessDocument.js";
import { endOfKeys, keyAfter } from "../../../proto/keyValue.js";
import { RpcStatus } from "../../../rpc/status.js";
import { hasStatus, isAuthDisabledError, maxResponseBytes, type EtcdClient } from "./etcdClient.js";

export interface EtcdLease {
  readonly id: bigint;
  readonly ttlMs: number;
  readonly remainingMs: number;
}

/** etcd has no empty key. */
const allKeys = { key: Uint8Array.of(0), range_end: endOfKeys };
const firstPageKeys = 32;
/** etcd counts all remaining keys for every page, so small pages make a large import slow. */
const maxPageKeys = 20_000;
const targetPageBytes = maxResponseBytes / 8;
const maxConcurrentCalls = 8;
const rootRole = "root";

/** Returns the current revision and the number of keys at that revision. */
export async function readRevision(
  etcd: EtcdClient,
): Promise<{ revision: number; keyCount: number }> {
  const { header, count } = await etcd.call(KVMethods.Range, { ...allKeys, count_only: true });
  return { revision: Number(header!.revision), keyCount: Number(count) };
}

/** Yields all keys at a revision in key order, in pages of bounded size. */
export async function* readPages(
  etcd: EtcdClient,
  revision: number,
  keysOnly = false,
): AsyncGenerator<mvccpb.KeyValue[], void, undefined> {
  const range = { ...allKeys, revision: BigInt(revision), keys_only: keysOnly };
  for (let key: Uint8Array = allKeys.key, limit = firstPageKeys; ;) {
    const page = await etcd
      .call(KVMethods.Range, { ...range, key, limit: BigInt(limit) })
      .catch((error: unknown) => {
        if (limit > 1 && hasStatus(error, RpcStatus.RESOURCE_EXHAUSTED)) return null;
        throw error;
      });
    if (page === null) {
      limit = Math.ceil(limit / 8);
      continue;
    }
    const pairs = page.kvs;
    yield pairs;
    if (!page.more) return;
    key = keyAfter(pairs.at(-1)!.key);
    const bytes = pairs.reduce((sum, pair) => sum + pair.key.length + pair.value.length, 0);
    limit = Math.min(Math.ceil((limit * targetPageBytes) / bytes), 4 * limit, maxPageKeys);
  }
}

export async function listLeases(etcd: EtcdClient): Promise<bigint[]> {
  const { leases } = await etcd.call(LeaseMethods.LeaseLeases, {});
  return leases.map(({ ID }) => ID);
}

/** Returns the listed leases that still exist. @param advance is called for each ID. */
export async function readLeases(
  etcd: EtcdClient,
  ids: readonly bigint[],
  advance: () => void,
): Promise<EtcdLease[]> {
  const leases: EtcdLease[] = [];
  const queue = ids.values();
  const work = async (): Promise<void> => {
    for (const id of queue) {
      const { TTL, grantedTTL } = await etcd.call(LeaseMethods.LeaseTimeToLive, { ID: id });
      const ttlMs = Number(grantedTTL) * 1000;
      // etcd rounds down to seconds. Round up, because a lease must not expire before its holder expects it to.
      const remainingMs = Math.min(ttlMs, Math.max(1, (Number(TTL) + 1) * 1000));
      if (ttlMs > 0) leases.push({ id, ttlMs, remainingMs });
      advance();
    }
  };
  await Promise.all(Array.from({ length: maxConcurrentCalls }, work));
  return leases;
}

/** Returns the users, without passwords, and the roles. It has an administrator if and only if etcd requires a login. */
export async function readAccess(etcd: EtcdClient): Promise<AccessDocument> {
  // etcd 3.4 has no `AuthStatus`.
  const isAuthEnabled = (await checkPassword(etcd, "", "")) !== "disabled";
  const users = [];
  for (const name of (await etcd.call(AuthMethods.UserList, {})).users)
    users.push({ name, roles: (await etcd.call(AuthMethods.UserGet, { name })).roles });
  const roles = [];
  const { roles: names } = await etcd.call(AuthMethods.RoleList, {});
  for (const name of names) {
    const { perm } = await etcd.call(AuthMethods.RoleGet, { role: name });
    const role = { name, admin: isAuthEnabled && name === rootRole, grants: [], range_grants: [] };
    roles.push(withRangeGrants(role, perm.map(toRangeGrant)));
  }
  // In etcd, a user can have the root role although it was never created.
  if (!names.includes(rootRole) && users.some((user) => user.roles.includes(rootRole)))
    roles.push({ name: rootRole, admin: isAuthEnabled });
  // Decoding fills in the default values.
  return decodeDocument(encodeDocument({ users, roles }));
}

export async function checkPassword(
  etcd: EtcdClient,
  name: string,
  password: string,
): Promise<"valid" | "invalid" | "disabled"> {
  try {
    await etcd.call(AuthMethods.Authenticate, { name, password });
    return "valid";
  } catch (error) {
    if (isAuthDisabledError(error)) return "disabled";
    // etcd responds with UNKNOWN for a user that was created without a password.
    if (hasStatus(error, RpcStatus.INVALID_ARGUMENT, RpcStatus.UNKNOWN)) return "invalid";
    throw error;
  }
}

import { preconditionError } from "../../../cluster/requestError.js";
import { equalBytes } from "../../../lib/bytes.js";
import type { mprpc } from "../../../proto/index.js";
import { replicated } from "../../../proto/limits.js";
import { RpcError, RpcStatus } from "../../../rpc/status.js";
import {
  encodeDocument,
  type AccessDocument,
  type Role,
  type Secret,
  type UserEntry,
} from "../../state/users/accessDocument.js";

export type ChangeRequest = mprpc.access.v1.ChangeRequest;

type Roles = Map<string, Role>;
type UserEntries = Map<string, UserEntry>;

/** Bounds the cost of authorization, which searches the user's ranges on every request. */
const maxGrantsPerUser = 1024;
/** The ID is logged with each of the user's writes. */
const maxSecretIdBytes = 32;
/** Names appear in logs and terminals, where control and formatting characters could forge or hide text. */
const namePattern = /^[^\p{Cc}\p{Cf}]+$/u;

/**
 * Applies a change to the access document and returns the encoded result.
 * @param secret the hashed form of `add_secret`.
 * @throws RpcError if the change is invalid.
 */
export function applyAccessChange(
  document: AccessDocument,
  request: ChangeRequest,
  secret: Secret | null,
): Uint8Array {
  const roles: Roles = new Map(document.roles.map((role) => [role.name, role]));
  const users: UserEntries = new Map(document.users.map((user) => [user.name, user]));
  changeRoles(roles, users, request);
  changeUsers(users, request);
  changeSecrets(users, request, secret);
  for (const role of roles.values()) checkName("role", role.name);
  for (const user of users.values()) checkUser(user, roles);
  const encoded = encodeDocument({ roles: [...roles.values()], users: [...users.values()] });
  if (encoded.length <= replicated.maxAccessBytes) return encoded;
  throw preconditionError(
    `users and roles exceed the size limit of ${replicated.maxAccessBytes} bytes`,
  );
}

function changeRoles(roles: Roles, users: UserEntries, request: ChangeRequest): void {
  const { set_role: set, remove_role: removed, sets_range_grants: setsRanges } = request;
  if (set !== null) {
    const range_grants = (setsRanges ? set : roles.get(set.name))?.range_grants ?? [];
    roles.set(set.name, { ...set, range_grants });
  }
  if (!roles.delete(removed)) return;
  for (const user of users.values())
    if (user.roles.includes(removed))
      users.set(user.name, { ...user, roles: user.roles.filter((role) => role !== removed) });
}

function changeUsers(users: UserEntries, request: ChangeRequest): void {
  const { set_user: set, remove_user: removed } = request;
  if (set !== null) users.set(set.name, { ...set, secrets: users.get(set.name)?.secrets ?? [] });
  users.delete(removed);
}

function changeSecrets(users: UserEntries, request: ChangeRequest, secret: Secret | null): void {
  const { add_secret: added, remove_secret: removed } = request;
  if (added !== null && secret !== null) {
    const user = users.get(added.user);
    if (user === undefined) throw preconditionError(`user "${added.user}" does not exist`);
    if (secret.id.length === 0 || secret.id.length > maxSecretIdBytes) {
      const text = `the ID of a password or token must be 1 to ${maxSecretIdBytes} bytes`;
      throw new RpcError(RpcStatus.INVALID_ARGUMENT, text);
    }
    const others = user.secrets.filter(
      ({ id, cost }) => !equalBytes(id, secret.id) && (cost === 0 || secret.cost === 0),
    );
    users.set(user.name, { ...user, secrets: [...others, secret] });
  }
  const user = users.get(removed?.user ?? "");
  if (removed === null || user === undefined) return;
  const secrets = user.secrets.filter(({ id }) => !equalBytes(id, removed.id));
  users.set(user.name, { ...user, secrets });
}

function checkUser(user: UserEntry, roles: Roles): void {
  checkName("user", user.name);
  let grantCount = 0;
  for (const name of user.roles) {
    const role = roles.get(name);
    if (role === undefined) throw preconditionError(`role "${name}" does not exist`);
    grantCount += role.grants.length + role.range_grants.length;
  }
  if (grantCount <= maxGrantsPerUser) return;
  throw preconditionError(
    `user "${user.name}" has too many key permissions (${grantCount}, max ${maxGrantsPerUser})`,
  );
}

function checkName(what: string, name: string): void {
  if (namePattern.test(name) && Buffer.byteLength(name) <= replicated.maxUserNameBytes) return;
  const quoted = JSON.stringify(name.slice(0, 2 * replicated.maxUserNameBytes));
  const text = `${what} name ${quoted} must consist of 1 to ${replicated.maxUserNameBytes} bytes of printable characters`;
  throw new RpcError(RpcStatus.INVALID_ARGUMENT, text);
}

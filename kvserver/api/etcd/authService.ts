import { equalBytes, noBytes } from "../../../lib/bytes.js";
import { AccessMethods, type mprpc } from "../../../proto/index.js";
import { endOfKeys, isBeforeEnd, type Range } from "../../../proto/keyValue.js";
import { encodeMessage } from "../../../rpc/byteWriter.js";
import type { MprpcController } from "../../../rpc/mprpcController.js";
import { createSecretId } from "../../requests/passwords.js";
import {
  encodeDocument,
  getRangeGrants,
  withRangeGrants,
  type AccessDocument,
  type RangeGrant,
  type Role,
  type UserEntry,
} from "../../state/users/accessDocument.js";
import { Users } from "../../state/users/users.js";
import { applyAccessChange, type ChangeRequest } from "../native/accessChange.js";
import type { Tokens } from "./authTokens.js";
import type { Backend } from "./backend.js";
import { etcdError, unsupported } from "./etcdErrors.js";
import { authpb, type etcdserverpb as pb } from "./gen/messages.js";
import { Auth } from "./gen/services.js";

type Change = mprpc.access.v1.ChangeRequest.$Properties;
type Document = AccessDocument & { readonly revision: number };

const { Type } = authpb.Permission;
/** etcd's name for both the admin user and the admin role. */
const root = "root";
/** etcd has no empty key, so its keyspace starts at "\0". */
const firstKey = Uint8Array.of(0);
const allKeys = { key: noBytes, end: endOfKeys, read: true, write: true };

/**
 * Implements etcd's `Auth` service on top of the leader's `Access` service. The store enforces authentication whenever
 * an admin exists, so the "root" role has the admin flag only between `AuthEnable` and `AuthDisable`.
 *
 * In etcd, that role can be granted without having been added, and is then not listed. Here it is stored without
 * permissions in that case, and `RoleAdd` gives it all keys.
 */
export class AuthService extends Auth {
  readonly #backend: Backend;
  readonly #tokens: Tokens;

  constructor(backend: Backend, tokens: Tokens) {
    super();
    this.#backend = backend;
    this.#tokens = tokens;
  }

  override async Authenticate(request: pb.AuthenticateRequest, controller: MprpcController) {
    const { access } = this.#backend.kvServer;
    // A lagging node could wrongly report "not enabled", and the client would continue without a token.
    await this.#backend.catchUp(controller);
    if (!access.users.isAuthEnabled) throw etcdError("authNotEnabled");
    const principal = await access.login(request.name, request.password, controller);
    if (principal === null) throw etcdError("authFailed");
    const token = this.#tokens.issue(principal);
    return { header: this.#backend.header(), token };
  }

  override async AuthStatus(_request: unknown, controller: MprpcController) {
    await this.#backend.catchUp(controller);
    const { isAuthEnabled: enabled, accessRevision } = this.#backend.store.getStatus();
    return { header: this.#backend.header(), enabled, authRevision: BigInt(accessRevision) };
  }

  override AuthEnable(_request: object, controller: MprpcController) {
    return this.#change(controller, (document) => {
      const user = document.users.find(({ name }) => name === root);
      if (user?.roles.includes(root) === true)
        return { set_role: { ...findRole(document, root)!, admin: true } };
      // Authentication may already be enabled by an admin created with `mprpc-raft user`.
      if (isEnabled(document)) return null;
      throw etcdError(user === undefined ? "noRootUser" : "noRootRole");
    });
  }

  override AuthDisable(_request: object, controller: MprpcController) {
    return this.#change(controller, (document) => {
      if (!isEnabled(document)) return null;
      if (isEnabled({ ...document, roles: document.roles.filter(({ name }) => name !== root) }))
        throw unsupported(
          'disabling authentication while there are admins without the "root" role',
        );
      const set_role = { ...findRole(document, root)!, admin: false };
      return { set_role, allow_disable_auth: true };
    });
  }

  // --- users

  override UserAdd(request: pb.AuthUserAddRequest, controller: MprpcController) {
    const { name, password, options } = request;
    const hasPassword = options?.no_password !== true && password !== "";
    const add_secret = hasPassword ? createPassword(name, password) : null;
    return this.#change(controller, ({ users }) => {
      if (name === "") throw etcdError("userEmpty");
      if (users.some((user) => user.name === name)) throw etcdError("userExists");
      return { set_user: { name }, add_secret };
    });
  }

  /** Like `RoleGet`, reads this node's users, which are current once the call has been authorized. */
  override UserGet({ name }: pb.AuthUserGetRequest) {
    const user = this.#backend.kvServer.access.users.find(name);
    if (user === undefined) throw etcdError("userNotFound");
    return { header: this.#backend.header(), roles: [...user.roles] };
  }

  override async UserList(_request: object, controller: MprpcController) {
    const { users } = await this.#read(controller);
    return { header: this.#backend.header(), users: users.map(({ name }) => name).sort() };
  }

  override UserDelete({ name }: pb.AuthUserDeleteRequest, controller: MprpcController) {
    return this.#change(controller, (document) => {
      protectRoot(document, getUser(document, name).name);
      return { remove_user: name };
    });
  }

  override UserChangePassword(
    request: pb.AuthUserChangePasswordRequest,
    controller: MprpcController,
  ) {
    return this.#change(controller, (document) => {
      const { name: user, secrets } = getUser(document, request.name);
      if (request.password !== "") return { add_secret: createPassword(user, request.password) };
      if (request.hashedPassword !== "") throw unsupported("hashedPassword; send the password");
      const id = secrets.find(({ cost }) => cost > 0)?.id;
      return id === undefined ? null : { remove_secret: { user, id } };
    });
  }

  override UserGrantRole(request: pb.AuthUserGrantRoleRequest, controller: MprpcController) {
    return this.#change(controller, (document) => {
      const user = getUser(document, request.user);
      const exists = findRole(document, request.role) !== undefined;
      if (!exists && request.role !== root) throw etcdError("roleNotFound");
      const set_role = exists ? null : { name: root, admin: isEnabled(document) };
      const roles = [...new Set([...user.roles, request.role])].sort();
      return { set_role, set_user: { ...user, roles } };
    });
  }

  override UserRevokeRole(request: pb.AuthUserRevokeRoleRequest, controller: MprpcController) {
    return this.#change(controller, (document) => {
      const user = getUser(document, request.name);
      if (request.role === root) protectRoot(document, user.name);
      const roles = user.roles.filter((each) => each !== request.role);
      if (roles.length === user.roles.length) throw etcdError("roleNotGranted");
      return { set_user: { ...user, roles } };
    });
  }

  // --- roles

  override RoleAdd({ name }: pb.AuthRoleAddRequest, controller: MprpcController) {
    return this.#change(controller, (document) => {
      if (name === "") throw etcdError("roleEmpty");
      if (isListed(findRole(document, name))) throw etcdError("roleExists");
      if (name !== root) return { set_role: { name } };
      const grants = [{ prefix: noBytes, read: true, write: true }];
      return { set_role: { name, admin: isEnabled(document), grants } };
    });
  }

  override RoleGet({ role }: pb.AuthRoleGetRequest) {
    const found = this.#backend.kvServer.access.users.findRole(role);
    if (!isListed(found)) throw etcdError("roleNotFound");
    const grants = getRangeGrants(found).sort(compareRanges);
    const perm =
      role === root ? [{ ...toPermission(allKeys), key: noBytes }] : grants.map(toPermission);
    return { header: this.#backend.header(), perm };
  }

  override async RoleList(_request: object, controller: MprpcController) {
    const roles = (await this.#read(controller)).roles.filter(isListed);
    return { header: this.#backend.header(), roles: roles.map(({ name }) => name).sort() };
  }

  override RoleDelete({ role }: pb.AuthRoleDeleteRequest, controller: MprpcController) {
    return this.#change(controller, (document) => {
      protectRoot(document, role);
      return { remove_role: getRole(document, role).name };
    });
  }

  override RoleGrantPermission(
    request: pb.AuthRoleGrantPermissionRequest,
    controller: MprpcController,
  ) {
    return this.#change(controller, (document) => {
      if (!request.perm) throw etcdError("permissionNotGiven");
      const { permType, key, range_end: end } = request.perm;
      if (key.length === 0 || (end.length > 0 && !isBeforeEnd(key, { key, end })))
        throw etcdError("invalidManagement");
      const grant = {
        ...toGrantedRange(key, end),
        read: permType !== Type.WRITE,
        write: permType !== Type.READ,
      };
      const role = getRole(document, request.name);
      const others = getRangeGrants(role).filter((each) => compareRanges(each, grant) !== 0);
      const grants = [...others, grant].sort(compareRanges);
      return { set_role: withRangeGrants(role, grants), sets_range_grants: true };
    });
  }

  override RoleRevokePermission(
    request: pb.AuthRoleRevokePermissionRequest,
    controller: MprpcController,
  ) {
    const range = toGrantedRange(request.key, request.range_end);
    return this.#change(controller, (document) => {
      const role = getRole(document, request.role);
      const grants = getRangeGrants(role);
      const others = grants.filter((each) => compareRanges(each, range) !== 0);
      if (others.length === grants.length) throw etcdError("permissionNotGranted");
      return { set_role: withRangeGrants(role, others), sets_range_grants: true };
    });
  }

  async #read(controller: MprpcController): Promise<Document> {
    return await this.#backend.callLeader(AccessMethods.List, {}, controller);
  }

  /** @param plan returns the change, or null if none is needed. Called again after a concurrent modification. */
  async #change(controller: MprpcController, plan: (document: AccessDocument) => Change | null) {
    let document = await this.#read(controller);
    for (let planned = plan(document); planned !== null; planned = plan(document)) {
      // etcd's clients grant roles first, and enable authentication last.
      const change = { ...planned, if_revision: document.revision, before_admin: true };
      const reply = await this.#backend.callLeader(AccessMethods.Change, change, controller);
      if (!reply.is_outdated) break;
      const before = document;
      document = await this.#read(controller);
      if (isResultOf(change, before, document)) break;
    }
    // This node authenticates the client's next request, so it must know of the change. Ignore a failure to catch up,
    // because the change itself has already succeeded.
    await this.#backend.catchUp().catch(() => {});
    return { header: this.#backend.header() };
  }
}

/** Detects the retry of a change that a previous leader applied but did not acknowledge. */
function isResultOf(change: Change, before: Document, now: Document): boolean {
  if (now.revision !== before.revision + 1) return false;
  // Decoding fills in the default values.
  const codec = AccessMethods.Change.request;
  const request = codec.decode(encodeMessage(codec, change)) as ChangeRequest;
  const { add_secret: added } = request;
  const user = now.users.find(({ name }) => name === added?.user);
  const secret = user?.secrets.find(({ id }) => equalBytes(id, added!.id)) ?? null;
  if (added !== null && secret === null) return false;
  const expected = applyAccessChange(before, request, secret);
  return equalBytes(expected, encodeDocument({ roles: now.roles, users: now.users }));
}

const isEnabled = (document: AccessDocument): boolean => new Users(document).isAuthEnabled;

/** @throws RpcError if `name` is "root" (user or role) and authentication is enabled. */
function protectRoot(document: AccessDocument, name: string): void {
  if (name === root && isEnabled(document)) throw etcdError("invalidManagement");
}

function createPassword(user: string, password: string): NonNullable<Change["add_secret"]> {
  return { user, password, id: createSecretId(), is_token: false };
}

function getUser({ users }: AccessDocument, name: string): UserEntry {
  const found = users.find((user) => user.name === name);
  if (found === undefined) throw etcdError("userNotFound");
  return found;
}

function findRole({ roles }: AccessDocument, name: string): Role | undefined {
  return roles.find((role) => role.name === name);
}

function isListed(role: Role | undefined): role is Role {
  return role !== undefined && (role.name !== root || getRangeGrants(role).length > 0);
}

function getRole(document: AccessDocument, name: string): Role {
  const found = findRole(document, name);
  if (!isListed(found)) throw etcdError("roleNotFound");
  return found;
}

function toGrantedRange(key: Uint8Array, end: Uint8Array): Range {
  const areAllKeys = equalBytes(key, firstKey) && equalBytes(end, endOfKeys);
  return { key: areAllKeys ? noBytes : key, end };
}

function toPermission({ key, end, read, write }: RangeGrant): authpb.Permission.$Properties {
  const permType = read && write ? Type.READWRITE : read ? Type.READ : Type.WRITE;
  const areAllKeys = key.length === 0 && equalBytes(end, endOfKeys);
  return { permType, key: areAllKeys ? firstKey : key, range_end: end };
}

function compareRanges(a: Range, b: Range): number {
  return Buffer.compare(a.key, b.key) || Buffer.compare(a.end, b.end);
}

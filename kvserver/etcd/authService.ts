import { randomBytes } from "node:crypto";
import { AccessMethods, type mprpc } from "../../proto/index.js";
import { endOfKeys, type Range } from "../../proto/keyValue.js";
import { equalBytes, noBytes } from "../../lib/bytes.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import { encodeMessage } from "../../rpc/protobuf/byteWriter.js";
import { applyAccessChange, type ChangeRequest } from "../access/accessChange.js";
import {
  decodeDocument,
  getRangeGrants,
  withRangeGrants,
  type AccessDocument,
  type RangeGrant,
  type Role,
  type UserEntry,
} from "../access/accessDocument.js";
import { getAffectedNames } from "../access/accessService.js";
import type { UserPrincipal } from "../access/clients.js";
import { Users } from "../access/users.js";
import type { AccessRecord } from "../state/accessRecord.js";
import { etcdError, unsupported } from "./errors.js";
import { authpb, type etcdserverpb } from "./gen/messages.js";
import { Auth } from "./gen/services.js";
import type { Store } from "./store.js";
import type { Tokens } from "./tokens.js";

type Header = { header: etcdserverpb.ResponseHeader.$Properties };
type Change = mprpc.access.v1.ChangeRequest.$Properties;

const { Type } = authpb.Permission;
/** etcd's name for both the admin user and the admin role. */
const root = "root";
const secretIdBytes = 8;

/**
 * Implements etcd's `Auth` service on top of the store's users and roles. The store enforces authentication whenever an
 * admin exists, so the "root" role has the admin flag only between `AuthEnable` and `AuthDisable`.
 */
export class AuthService extends Auth {
  readonly #store: Store;
  readonly #tokens: Tokens;

  constructor(store: Store, tokens: Tokens) {
    super();
    this.#store = store;
    this.#tokens = tokens;
  }

  override async Authenticate(
    { name, password }: etcdserverpb.AuthenticateRequest,
    { peer }: MprpcController,
  ): Promise<etcdserverpb.AuthenticateResponse.$Properties> {
    const { access } = this.#store.kvServer;
    // A lagging node could wrongly report "not enabled", and the client would continue without a token.
    await this.#store.upToDate();
    if (!this.#areInForce) throw etcdError("authNotEnabled");
    const principal = await access.login(name, password, peer);
    if (principal === null) throw etcdError("authFailed");
    const token = this.#tokens.make(principal as UserPrincipal);
    return { header: this.#store.header(), token };
  }

  override async AuthEnable(
    _request: etcdserverpb.AuthEnableRequest,
    controller: MprpcController,
  ): Promise<Header> {
    return this.#change(controller, (document) => {
      const user = document.users.find(({ name }) => name === root);
      const hasRole = user?.roles.includes(root) === true;
      if (hasRole) return { set_role: { ...roleIn(document, root), admin: true } };
      // Authentication may already be enabled by an admin created with `mprpc user`.
      if (this.#areInForce) return null;
      throw etcdError(user === undefined ? "noRootUser" : "noRootRole");
    });
  }

  override async AuthDisable(
    _request: etcdserverpb.AuthDisableRequest,
    controller: MprpcController,
  ): Promise<Header> {
    return this.#change(controller, ({ users, roles }) => {
      if (!this.#areInForce) return null;
      const others = roles.filter(({ name }) => name !== root);
      if (new Users({ users, roles: others }).isAuthEnabled)
        throw unsupported(
          'disabling authentication while there are admins without the "root" role',
        );
      return {
        set_role: { ...roleIn({ users, roles }, root), admin: false },
        allow_disable_auth: true,
      };
    });
  }

  override async AuthStatus(): Promise<etcdserverpb.AuthStatusResponse.$Properties> {
    await this.#store.upToDate();
    const authRevision = BigInt(this.#store.kvServer.machine.access.revision);
    return { header: this.#store.header(), enabled: this.#areInForce, authRevision };
  }

  // --- users

  override async UserAdd(
    { name, password, options }: etcdserverpb.AuthUserAddRequest,
    controller: MprpcController,
  ): Promise<Header> {
    if (name === "") throw etcdError("userEmpty");
    const add_secret = options?.no_password === true ? null : newPassword(name, password);
    return this.#change(controller, ({ users }) => {
      if (users.some((user) => user.name === name)) throw etcdError("userExists");
      return { set_user: { name }, add_secret };
    });
  }

  override async UserGet(
    { name }: etcdserverpb.AuthUserGetRequest,
    controller: MprpcController,
  ): Promise<etcdserverpb.AuthUserGetResponse.$Properties> {
    const { roles } = userIn(await this.#document(controller), name);
    return { header: this.#store.header(), roles };
  }

  override async UserList(
    _request: etcdserverpb.AuthUserListRequest,
    controller: MprpcController,
  ): Promise<etcdserverpb.AuthUserListResponse.$Properties> {
    const { users } = await this.#document(controller);
    return { header: this.#store.header(), users: namesOf(users) };
  }

  override async UserDelete(
    { name }: etcdserverpb.AuthUserDeleteRequest,
    controller: MprpcController,
  ): Promise<Header> {
    return this.#change(controller, (document) => {
      userIn(document, name);
      this.#mustStay(name);
      return { remove_user: name };
    });
  }

  override async UserChangePassword(
    { name, password }: etcdserverpb.AuthUserChangePasswordRequest,
    controller: MprpcController,
  ): Promise<Header> {
    const add_secret = newPassword(name, password);
    return this.#change(controller, (document) => {
      userIn(document, name);
      return { add_secret };
    });
  }

  override async UserGrantRole(
    { user: name, role }: etcdserverpb.AuthUserGrantRoleRequest,
    controller: MprpcController,
  ): Promise<Header> {
    return this.#change(controller, (document) => {
      const user = userIn(document, name);
      const isThere = document.roles.some((each) => each.name === role);
      if (!isThere && role !== root) throw etcdError("roleNotFound");
      // In etcd the "root" role always exists, so create it on demand.
      const set_role = isThere ? null : { name: root, admin: this.#areInForce };
      const roles = [...new Set([...user.roles, role])].sort();
      return { set_role, set_user: { ...user, roles } };
    });
  }

  override async UserRevokeRole(
    { name, role }: etcdserverpb.AuthUserRevokeRoleRequest,
    controller: MprpcController,
  ): Promise<Header> {
    return this.#change(controller, (document) => {
      const user = userIn(document, name);
      if (role === root) this.#mustStay(name);
      const roles = user.roles.filter((each) => each !== role);
      if (roles.length === user.roles.length) throw etcdError("roleNotGranted");
      return { set_user: { ...user, roles } };
    });
  }

  // --- roles

  override async RoleAdd(
    { name }: etcdserverpb.AuthRoleAddRequest,
    controller: MprpcController,
  ): Promise<Header> {
    if (name === "") throw etcdError("roleEmpty");
    return this.#change(controller, ({ roles }) => {
      if (roles.some((role) => role.name === name)) throw etcdError("roleExists");
      return { set_role: { name, admin: name === root && this.#areInForce } };
    });
  }

  override async RoleGet(
    { role: name }: etcdserverpb.AuthRoleGetRequest,
    controller: MprpcController,
  ): Promise<etcdserverpb.AuthRoleGetResponse.$Properties> {
    const role = roleIn(await this.#document(controller), name);
    const perm = getRangeGrants(role).sort(compareRanges).map(permissionOf);
    return { header: this.#store.header(), perm };
  }

  override async RoleList(
    _request: etcdserverpb.AuthRoleListRequest,
    controller: MprpcController,
  ): Promise<etcdserverpb.AuthRoleListResponse.$Properties> {
    const { roles } = await this.#document(controller);
    return { header: this.#store.header(), roles: namesOf(roles) };
  }

  override async RoleDelete(
    { role }: etcdserverpb.AuthRoleDeleteRequest,
    controller: MprpcController,
  ): Promise<Header> {
    return this.#change(controller, (document) => {
      roleIn(document, role);
      this.#mustStay(role);
      return { remove_role: role };
    });
  }

  override async RoleGrantPermission(
    { name, perm }: etcdserverpb.AuthRoleGrantPermissionRequest,
    controller: MprpcController,
  ): Promise<Header> {
    if (!perm) throw etcdError("permissionNotGiven");
    return this.#change(controller, (document) => {
      const role = roleIn(document, name);
      const { permType = 0, key, range_end } = perm;
      const range = permittedRange(key ?? noBytes, range_end ?? noBytes);
      const grant = { ...range, read: permType !== Type.WRITE, write: permType !== Type.READ };
      const others = getRangeGrants(role).filter((each) => compareRanges(each, range) !== 0);
      const grants = [...others, grant].sort(compareRanges);
      return { set_role: withRangeGrants(role, grants), sets_range_grants: true };
    });
  }

  override async RoleRevokePermission(
    { role: name, key, range_end }: etcdserverpb.AuthRoleRevokePermissionRequest,
    controller: MprpcController,
  ): Promise<Header> {
    return this.#change(controller, (document) => {
      const role = roleIn(document, name);
      const range = permittedRange(key, range_end);
      const grants = getRangeGrants(role);
      const others = grants.filter((each) => compareRanges(each, range) !== 0);
      if (others.length === grants.length) throw etcdError("permissionNotGranted");
      return { set_role: withRangeGrants(role, others), sets_range_grants: true };
    });
  }

  // --- helpers

  get #areInForce(): boolean {
    return this.#store.kvServer.access.users.isAuthEnabled;
  }

  /** @throws RpcError if `name` is "root" (user or role) and authentication is enabled. */
  #mustStay(name: string): void {
    if (name === root && this.#areInForce) throw etcdError("invalidManagement");
  }

  async #document(controller: MprpcController): Promise<AccessDocument> {
    const { document } = await this.#record(controller);
    return decodeDocument(document);
  }

  async #record(controller: MprpcController): Promise<AccessRecord> {
    await this.#store.mustBeAdmin("Auth", controller);
    return this.#store.kvServer.machine.access;
  }

  /** @param changeOf builds the change, or returns null for a no-op. Called again after a concurrent modification. */
  async #change(
    controller: MprpcController,
    changeOf: (document: AccessDocument) => Change | null,
  ): Promise<Header> {
    for (;;) {
      const before = await this.#record(controller);
      const wanted = changeOf(decodeDocument(before.document));
      if (wanted === null) return { header: this.#store.header() };
      const change = { ...wanted, if_revision: before.revision };
      const { access } = this.#store.kvServer;
      // Look up the caller first, because the change may delete that user.
      const user = access.getUser(controller);
      const { is_outdated } = await this.#store.callLeader(AccessMethods.Change, change);
      if (is_outdated && !(await this.#isDone(change, before))) continue;
      access.changed(user, controller, "Auth", getAffectedNames(change));
      return { header: this.#store.header() };
    }
  }

  /** Detects a retry of a change that a previous leader applied but did not acknowledge. */
  async #isDone(change: Change, before: AccessRecord): Promise<boolean> {
    await this.#store.upToDate();
    const now = this.#store.kvServer.machine.access;
    if (now.revision !== before.revision + 1) return false;
    const request = received(change);
    const { add_secret: added } = request;
    const user = decodeDocument(now.document).users.find(({ name }) => name === added?.user);
    const secret = user?.secrets.find(({ id }) => equalBytes(id, added!.id)) ?? null;
    if (added !== null && secret === null) return false;
    const changed = applyAccessChange(decodeDocument(before.document), request, secret);
    return equalBytes(changed, now.document);
  }
}

/** Round-trips the change through its codec to fill in default field values. */
function received(change: Change): ChangeRequest {
  const codec = AccessMethods.Change.request;
  return codec.decode(encodeMessage(codec, change)) as ChangeRequest;
}

function newPassword(user: string, password: string): NonNullable<Change["add_secret"]> {
  return { user, password, id: randomBytes(secretIdBytes), is_token: false };
}

function namesOf(items: readonly { readonly name: string }[]): string[] {
  return items.map(({ name }) => name).sort();
}

function userIn({ users }: AccessDocument, name: string): UserEntry {
  const found = users.find((user) => user.name === name);
  if (found === undefined) throw etcdError("userNotFound");
  return found;
}

function roleIn({ roles }: AccessDocument, name: string): Role {
  const found = roles.find((role) => role.name === name);
  if (found === undefined) throw etcdError("roleNotFound");
  return found;
}

/** etcd has no empty key, so its keyspace starts at "\0". */
const firstKey = Uint8Array.of(0);

function permittedRange(key: Uint8Array, end: Uint8Array): Range {
  const areAllKeys = equalBytes(key, firstKey) && equalBytes(end, endOfKeys);
  return { key: areAllKeys ? noBytes : key, end };
}

function permissionOf({ key, end, read, write }: RangeGrant): authpb.Permission.$Properties {
  const permType = read && write ? Type.READWRITE : read ? Type.READ : Type.WRITE;
  const areAllKeys = key.length === 0 && equalBytes(end, endOfKeys);
  return { permType, key: areAllKeys ? firstKey : key, range_end: end };
}

function compareRanges(a: Range, b: Range): number {
  return Buffer.compare(a.key, b.key) || Buffer.compare(a.end, b.end);
}

import { wrongLoginText } from "../../../cluster/accessPolicy.js";
import { requireAdmin } from "../../../cluster/replica/replicaParts.js";
import { preconditionError, toPromise } from "../../../cluster/requestError.js";
import { Access, type mprpc } from "../../../proto/index.js";
import { describeReservedGrants, Outcome } from "../../../proto/keyValue.js";
import { nativeVersion } from "../../../raft/core/index.js";
import type { MprpcController } from "../../../rpc/mprpcController.js";
import { RpcError, RpcStatus } from "../../../rpc/status.js";
import type { ServiceParts } from "../../requests/serviceParts.js";
import { encodeAccess } from "../../state/log/entries.js";
import { unpackOutcome, type PackedOutcome } from "../../state/packedOutcome.js";
import { decodeDocument, getRangeGrants, type Secret } from "../../state/users/accessDocument.js";
import { unverifiedLogin } from "../../state/users/clients.js";
import { Users } from "../../state/users/users.js";
import { applyAccessChange, type ChangeRequest } from "./accessChange.js";

type Parts = Pick<
  ServiceParts,
  "raft" | "state" | "clock" | "requests" | "proposals" | "reads" | "access" | "passwords" | "audit"
>;

/** Implements the `Access` service: see proto/access.proto. */
export class AccessService extends Access {
  readonly authenticates = true;
  readonly #config: Parts;

  constructor(config: Parts) {
    super();
    this.#config = config;
  }

  override async Login(
    { user, password }: mprpc.access.v1.LoginRequest,
    controller: MprpcController,
  ): Promise<mprpc.access.v1.LoginReply.$Properties> {
    const { access } = this.#config;
    const { origin } = controller;
    if (origin.isPrivate !== true)
      throw preconditionError("password login requires TLS or a local connection");
    const principal = await access.login(user, password, controller);
    if (principal !== null) origin.authenticate?.(principal);
    // Accept unknown users while access control is disabled, so that clients can be given credentials before it is
    // enabled.
    else if (access.users.isAuthEnabled || access.users.find(user) !== undefined)
      throw new RpcError(RpcStatus.UNAUTHENTICATED, wrongLoginText, { reason: "unauthenticated" });
    // The client has asked to be that user, so it must not keep the identity of its secret or certificate.
    else if (access.getUser(controller).rejection === null) origin.authenticate?.(unverifiedLogin);
    return {};
  }

  override async Change(
    request: ChangeRequest,
    controller: MprpcController,
  ): Promise<mprpc.access.v1.ChangeReply.$Properties> {
    const { raft, passwords, audit, access, state } = this.#config;
    await requireAdmin(this.#config, "Change", controller);
    if (raft.clusterVersion < nativeVersion)
      throw preconditionError("users are not supported in C++-compatible mode");
    const { add_secret: added, set_role: role } = request;
    const secret =
      added && (await passwords.createSecret(added.id, added.password, added.is_token));
    const { name: user } = access.getUser(controller);
    let outcome: PackedOutcome;
    // Retry on conflict. Reauthorize each attempt, because a concurrent change may have removed this administrator.
    do {
      await requireAdmin(this.#config, "Change", controller);
      const { if_revision: expected } = request;
      if (expected > 0 && expected !== state.machine.access.revision) return { is_outdated: true };
      outcome = await this.#replace(request, secret, controller);
    } while (unpackOutcome(outcome) === Outcome.comparedFalse);
    audit.changed(
      { user, peer: controller.peer, method: "Change", ...getAffectedNames(request) },
      "users or roles changed",
      role && describeReservedGrants(role.name, getRangeGrants(role)),
    );
    return {};
  }

  override async List(
    _request: mprpc.access.v1.ListRequest,
    controller: MprpcController,
  ): Promise<mprpc.access.v1.Document.$Properties> {
    await requireAdmin(this.#config, "List", controller);
    const { revision, document } = this.#config.state.machine.access;
    const { roles, users } = decodeDocument(document);
    return {
      revision,
      roles,
      users: users.map((user) => ({ ...user, secrets: user.secrets.map(withoutHash) })),
    };
  }

  /** Proposes the modified document. */
  #replace(
    change: ChangeRequest,
    secret: Secret | null,
    controller: MprpcController,
  ): Promise<PackedOutcome> {
    const { state, clock, proposals, requests } = this.#config;
    const { revision, document } = state.machine.access;
    const changed = applyAccessChange(decodeDocument(document), change, secret);
    const after = new Users(decodeDocument(changed));
    this.#checkAdministrators(after, change, controller);
    this.#checkRolesAreEnforced(after, change);
    return toPromise((done) => {
      const request = requests.add(controller, done);
      const command = encodeAccess(clock.timeMs, revision, changed);
      const applied = (outcome: PackedOutcome): void => request.finish(outcome);
      proposals.propose({ request, command, leaderOnly: true, output: null, applied });
    });
  }

  /** Whoever gives a user a role expects it to restrict that user, which it does only once an administrator exists. */
  #checkRolesAreEnforced(after: Users, { set_user: user, before_admin }: ChangeRequest): void {
    if (user === null || user.roles.length === 0 || before_admin) return;
    if (this.#config.access.isAuthEnabled || after.isAuthEnabled) return;
    throw preconditionError(
      `roles are not enforced yet: until an administrator exists, user "${user.name}" could read and change every key. ` +
        'Create one first with "npx mprpc-raft user set root --admin --password". ' +
        "To prepare users before that, pass --before-admin (before_admin in Access.Change)",
    );
  }

  /** Prevents a lockout: while access control is enabled, at least one administrator must be able to log in. */
  #checkAdministrators(after: Users, request: ChangeRequest, controller: MprpcController): void {
    const { access } = this.#config;
    const canDisableAuth = request.allow_disable_auth || !access.users.isAuthEnabled;
    if (canDisableAuth && !after.isAuthEnabled) return;
    if (after.haveAdministratorWithSecret) return;
    // Unlike the connection's certificate, the credential is also known for a forwarded request.
    const sender = access.decodeCredential(access.getCredential(controller));
    if (sender?.secretId === null && after.find(sender.name)?.isAdmin === true) return;
    throw preconditionError(
      "at least one administrator must have a password or a token, or send this change with a client certificate",
    );
  }
}

/** Returns the names of the users and roles that a change affects, as audit log fields. */
function getAffectedNames(request: mprpc.access.v1.ChangeRequest.$Properties): object {
  const { set_role, remove_role, set_user, remove_user, add_secret, remove_secret } = request;
  const names = {
    setRole: set_role?.name,
    removeRole: remove_role,
    setUser: set_user?.name,
    removeUser: remove_user,
    addSecretFor: add_secret?.user,
    removeSecretFor: remove_secret?.user,
  };
  return Object.fromEntries(Object.entries(names).filter(([, name]) => name));
}

const withoutHash = ({ id, cost }: Secret) => ({ id, cost });

import { noBytes } from "../../lib/bytes.js";
import type { RaftEnvironment } from "../../lib/environment.js";
import type { Range, WatchRequest } from "../../proto/keyValue.js";
import type { ReceivedWrite } from "../../proto/keyValueCodecs.js";
import type { Raft } from "../../raft/raft.js";
import type { Principal } from "../../rpc/api/peerIdentity.js";
import { RpcError, RpcStatus } from "../../rpc/api/status.js";
import type { CallOrigin, MprpcController } from "../../rpc/mprpcController.js";
import type { KvOptions } from "../options.js";
import type { AppliedState } from "../service/appliedState.js";
import { hasLeader } from "../service/linearizableReads.js";
import { noAccessRecord } from "../state/accessRecord.js";
import type { WatchHub } from "../watch/watchHub.js";
import { decodeDocument } from "./accessDocument.js";
import type { Audit } from "./audit.js";
import { clientOf, UserPrincipal } from "./clients.js";
import type { Passwords } from "./passwords.js";
import {
  deniedAsWriter,
  deniedInLeases,
  deniedInRange,
  deniedInReads,
  deniedInWrite,
  formatDenial,
  type Denial,
} from "./requestRights.js";
import { UserLimits } from "./userLimits.js";
import { everybody, refusedClient, Users, type Refusal, type User } from "./users.js";

export interface AccessControlConfig {
  readonly raft: Pick<Raft, "status" | "followsSettledLeader">;
  readonly options: Pick<KvOptions, "v1User">;
  readonly environment: Pick<RaftEnvironment, "now">;
  readonly state: Pick<AppliedState, "machine" | "lastApplied">;
  /** The index of the last change of users that was in the log when this node started; 0 if there was none. */
  readonly usersLoggedAt: number;
  readonly watches: Pick<WatchHub, "recheck">;
  readonly passwords: Passwords;
  readonly audit: Audit;
}

export const wrongLoginText = "wrong user or password";
const noUsers = new Users({ roles: [], users: [] });
const loadingText = "the node is loading its state";
const tooEarly = refusedClient(RpcStatus.UNAVAILABLE, loadingText);

/**
 * Decides for every service what the client of a call may do. A check returns null when the request is allowed, and
 * the request then counts towards the limits of its user.
 *
 * Each check first picks up any change of users that has been applied. So a change holds from the next request on,
 * even on connections that were already open.
 */
export class AccessControl {
  readonly #config: AccessControlConfig;
  readonly #limits: UserLimits;
  #record = noAccessRecord;
  #users = noUsers;

  constructor(config: AccessControlConfig) {
    this.#config = config;
    this.#limits = new UserLimits(() => config.environment.now());
  }

  /** The users and roles that this node has applied last. */
  get users(): Users {
    const { machine, lastApplied } = this.#config.state;
    // While a snapshot is being installed, the state is empty, and the last users remain.
    if (machine.access === this.#record || lastApplied === 0) return this.#users;
    this.#record = machine.access;
    return (this.#users = new Users(decodeDocument(machine.access.document)));
  }

  /** The user that sends the requests of a connection. */
  userOf({ origin }: MprpcController): User {
    return this.userOfOrigin(origin);
  }

  userOfOrigin(origin: CallOrigin): User {
    const user = clientOf(origin, this.users, this.#config.options.v1User);
    // A node that has just started may have the data of a time without users.
    const isTooEarly =
      user === everybody && this.#lacksUsers && origin.principal?.privileged !== true;
    return isTooEarly ? tooEarly : user;
  }

  refusalOfWrite(request: ReceivedWrite, controller: MprpcController): Refusal | null {
    const user = this.userOf(controller);
    if (user === everybody) return null;
    return this.#judge(user, controller, "Write", request.encoded.length, () =>
      deniedInWrite(request, user, this.#config.state.machine),
    );
  }

  refusalOfRead(reads: readonly Range[], controller: MprpcController): Refusal | null {
    const user = this.userOf(controller);
    if (user === everybody) return null;
    // The user may have lost its rights long ago.
    if (!hasLeader(this.#config.raft))
      return { status: RpcStatus.UNAVAILABLE, text: "the node has lost the cluster's leader" };
    return this.#judge(user, controller, "Read", 0, () => deniedInReads(reads, user));
  }

  refusalOfWatch({ ranges }: WatchRequest, controller: MprpcController): Refusal | null {
    const user = this.userOf(controller);
    if (user === everybody) return null;
    return this.#judge(user, controller, "Watch", 0, () => deniedInReads(ranges, user));
  }

  refusalOfLeases(ids: readonly Uint8Array[], controller: MprpcController): Refusal | null {
    const user = this.userOf(controller);
    if (user === everybody) return null;
    return this.#judge(user, controller, "KeepAlive", 0, () =>
      deniedInLeases(ids, user, this.#config.state.machine),
    );
  }

  /** Checks a call of the original API, which names one key. @param bytes the size of the request. */
  refusalOfKey(
    key: Uint8Array,
    method: "Put" | "Append" | "Get",
    controller: MprpcController,
    bytes = 0,
  ): Refusal | null {
    const user = this.userOf(controller);
    if (user === everybody) return null;
    const range = { key, end: noBytes };
    const findDenial = (): Denial | null =>
      (method === "Get" ? null : deniedInRange("write", range, user)) ??
      (method === "Put" ? null : deniedInRange("read", range, user));
    // Every Clerk begins with a Get of the empty key, to find out who leads.
    const isAudited = key.length > 0 || user.refusal !== null;
    return this.#judge(user, controller, method, bytes, findDenial, isAudited);
  }

  /** For calls that concern no key. A writer has at least one right to write. */
  refusalOf(
    needs: "writer" | "admin",
    method: string,
    controller: MprpcController,
  ): Refusal | null {
    const user = this.userOf(controller);
    if (user === everybody) return null;
    return this.#judge(user, controller, method, 0, () => {
      if (needs === "writer") return deniedAsWriter(user);
      return user.isAdmin ? null : { permission: "admin", target: method };
    });
  }

  hasBytesLeft(controller: MprpcController): boolean {
    const user = this.userOf(controller);
    return user === everybody || this.#limits.hasBytesLeft(user);
  }

  /** Counts the bytes of a reply for the limits of its user. */
  replied(bytes: number, controller: MprpcController): void {
    const user = this.userOf(controller);
    if (user !== everybody) this.#limits.replied(user, bytes);
  }

  /**
   * Resolves with null if the user or the password is wrong.
   * @throws RpcError with UNAVAILABLE when the login may succeed at another node, or at this one later.
   */
  async login(name: string, password: string, peer: string): Promise<Principal | null> {
    const { raft, state, passwords } = this.#config;
    if (state.lastApplied === 0 || this.#lacksUsers) throw unavailable(loadingText);
    const { users } = this;
    const secret = await passwords.find(name, password, users.find(name)?.secrets ?? [], peer);
    if (secret !== null) return new UserPrincipal(name, Uint8Array.from(secret.id));
    if (this.users !== users) return this.login(name, password, peer);
    if (raft.status().role === "leader" || raft.followsSettledLeader) return null;
    throw unavailable("the node may not know all users, because it has no leader");
  }

  /** Notes a login with a wrong user or password. */
  loginRefused(name: string, peer: string): void {
    const user = this.users.find(name) === undefined ? "" : name;
    this.#config.audit.refused("login", { user, peer, method: "Login" }, wrongLoginText);
  }

  /** Audits a change that a client of etcd's API has made. The leader can't: it sees only the forwarding node. */
  changed(user: User, controller: MprpcController, method: string, names: object = {}): void {
    const fields = { user: user.name, peer: controller.peer, method, ...names };
    this.#config.audit.changed(fields, "a client of etcd's API has made a change");
  }

  /** Log entries were applied. Watches that are no longer allowed end before they get another event. */
  applied(): void {
    const { watches, state } = this.#config;
    watches.recheck(state.machine.access, ({ ranges }, controller) => {
      const user = this.userOf(controller);
      return refusalFor(user, deniedInReads(ranges, user));
    });
  }

  get #lacksUsers(): boolean {
    const { raft, state, usersLoggedAt } = this.#config;
    // The last change of users may never have been committed, and a shorter log may have replaced it. That log does
    // not grow while all requests are refused, so the node also stops waiting once it has applied the whole log.
    return state.lastApplied < usersLoggedAt && state.lastApplied < raft.status().lastLogIndex;
  }

  #judge(
    user: User,
    controller: MprpcController,
    method: string,
    bytes: number,
    findDenial: () => Denial | null,
    isAudited = true,
  ): Refusal | null {
    const excess = this.#limits.refusalOf(user, bytes);
    if (excess !== null) return { status: RpcStatus.RESOURCE_EXHAUSTED, text: excess };
    const denial = user.isAdmin ? null : findDenial();
    const refusal = refusalFor(user, denial);
    if (refusal !== null && isAudited) {
      const fields = { user: user.name, peer: controller.peer, method };
      // Keys can contain secrets, so only the client gets them.
      const text = user.refusal?.text ?? formatDenial(user, { ...denial!, target: method });
      this.#config.audit.refused("refused", fields, text);
    }
    return refusal;
  }
}

function refusalFor(user: User, denial: Denial | null): Refusal | null {
  if (user.refusal !== null || denial === null) return user.refusal;
  return { status: RpcStatus.PERMISSION_DENIED, text: formatDenial(user, denial) };
}

/** The error for a request that may succeed later, or at another node. */
export function unavailable(text: string): RpcError {
  return new RpcError(RpcStatus.UNAVAILABLE, text);
}

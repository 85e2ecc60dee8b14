/** Who may call each method of the etcd API, and whether the call needs a quorum. */

import type { MethodDescriptor } from "../../../rpc/service.js";
import type { User } from "../../state/users/users.js";
import type { Authorization } from "../../store.js";
import { etcdserverpb as pb } from "./gen/messages.js";
import type * as services from "./gen/services.js";

type Service = "KV" | "Watch" | "Lease" | "Cluster" | "Maintenance" | "Auth" | "Lock" | "Election";
type MethodName = { [S in Service]: keyof (typeof services)[`${S}Methods`] }[Service];

export type MethodRule = (request: never) => Omit<Authorization, "method">;

const anyUser = (): boolean => true;
const noUser = (): boolean => false;

/** Any authenticated user, even without a quorum. */
const user = () => ({ allows: anyUser, consistency: "local" }) as const;
/** Only administrators. Without a quorum, others are still denied at once. */
const admin = () => ({ allows: noUser, consistency: "recent" }) as const;
/** The store authorizes the call by its keys and leases. */
const byKeys = null;
/** The leader's `Access` service admits only administrators. */
const byLeader = null;
/** Needs no authentication. */
const anyone = null;

/** A new method does not compile until it has a row. */
const rules: Readonly<Record<MethodName, MethodRule | null>> = {
  Range: byKeys,
  RangeStream: byKeys,
  Put: byKeys,
  DeleteRange: byKeys,
  Txn: byKeys,
  Compact: admin,
  Watch: byKeys,

  LeaseGrant: user,
  LeaseRevoke: user,
  LeaseKeepAlive: byKeys,
  LeaseTimeToLive: user,
  LeaseLeases: () => ({ allows: anyUser, consistency: "recent" }),

  MemberList: ({ linearizable }: pb.MemberListRequest) => ({
    allows: anyUser,
    consistency: linearizable ? "linearizable" : "local",
  }),
  MemberAdd: admin,
  MemberRemove: admin,
  MemberUpdate: admin,
  MemberPromote: admin,

  Status: user,
  Alarm: ({ action }: pb.AlarmRequest) =>
    action === pb.AlarmRequest.AlarmAction.GET
      ? { allows: anyUser, consistency: "linearizable" }
      : admin(),
  Defragment: admin,
  Hash: admin,
  HashKV: admin,
  Snapshot: admin,
  MoveLeader: admin,
  Downgrade: admin,

  Authenticate: anyone,
  AuthStatus: anyone,
  AuthEnable: byLeader,
  AuthDisable: byLeader,
  UserGet: ({ name }: pb.AuthUserGetRequest) => ({
    allows: (caller: User) => caller.name === name,
    consistency: "linearizable",
  }),
  UserAdd: byLeader,
  UserList: byLeader,
  UserDelete: byLeader,
  UserChangePassword: byLeader,
  UserGrantRole: byLeader,
  UserRevokeRole: byLeader,
  RoleGet: ({ role }: pb.AuthRoleGetRequest) => ({
    allows: (caller: User) => caller.roles.includes(role),
    consistency: "linearizable",
  }),
  RoleAdd: byLeader,
  RoleList: byLeader,
  RoleDelete: byLeader,
  RoleGrantPermission: byLeader,
  RoleRevokePermission: byLeader,

  Lock: byKeys,
  Unlock: byKeys,
  Campaign: byKeys,
  Proclaim: byKeys,
  Leader: byKeys,
  Observe: byKeys,
  Resign: byKeys,
};

/** Returns what must be authorized before the method's handler runs, or null if nothing. */
export function getMethodRule({ name }: MethodDescriptor): MethodRule | null {
  return name in rules ? rules[name as MethodName] : admin;
}

/** What etcd 3.7 responds to each method, by caller and with or without a quorum. See methods.slow.test.ts. */

import { etcdserverpb as pb } from "../../../../kvserver/api/etcd/gen/messages.js";
import { latin1Bytes } from "../../../support/bytes.js";

/** "ok", or an error as its status and message. One for each of `callerNames`. */
export type Outcomes = readonly [string, string, string, string];

export const callerNames = ["anonymous", "invalid token", "limited", "root"] as const;

export interface Expectation {
  readonly quorum: Outcomes;
  readonly noQuorum: Outcomes;
}

/** Where this project differs deliberately. */
interface Difference extends Partial<Expectation> {
  /** A quote from docs/reference/etcd.md. */
  readonly documented: string;
}

export interface MethodCase extends Expectation {
  /** @param id is different for each caller, and is the ID of the case's lease. */
  readonly request: object | ((id: bigint) => object);
  /** A lease that exists before the call. Root attaches the keys, to each of which `id` is appended. */
  readonly lease?: { readonly grantor: "ada" | "root"; readonly keys: readonly string[] };
  /** The limited user. Default: "ada". */
  readonly user?: "vera";
  readonly requiresLeader?: true;
  readonly own?: readonly Difference[];
}

export const ok = "ok";
export const timeout = "14 etcdserver: request timed out";
const noUser = "3 etcdserver: user name is empty";
const badToken = "16 etcdserver: invalid auth token";
const denied = "7 etcdserver: permission denied";
const noDowngrade = '12 etcdserver: not supported: Downgrade; see "npx mprpc-raft docs upgrading"';
const noSnapshot =
  '9 etcdserver: no leader, so this node may be missing recent writes: to save its state anyway, run "npx mprpc-raft backup --stale FILE"';
const authFailed = "3 etcdserver: authentication failed, invalid user ID or password";
const noLeader = "14 etcdserver: no leader";

const all = (outcome: string): Outcomes => [outcome, outcome, outcome, outcome];
const users = (outcome = ok): Outcomes => [noUser, badToken, outcome, outcome];
const admins = (outcome = ok): Outcomes => [noUser, badToken, denied, outcome];
const timeouts = all(timeout);
/** etcd verifies the token before it proposes a request, and everything else when it applies it. */
const proposed: Outcomes = [timeout, badToken, timeout, timeout];

const waitsFirst = { noQuorum: timeouts, documented: "even if etcd would reject it at once" };
const needsPermissionForLease = {
  quorum: admins(),
  documented: "without permissions can't grant any",
};
const keepsEmptyLease = {
  quorum: admins(),
  documented: "a lease without keys can be used only by its owner",
};

const prefix = (text: string) => ({
  key: latin1Bytes(`${text}/`),
  range_end: latin1Bytes(`${text}0`),
});

/** The permissions of "ada". "vera" has no role. */
export const grants = [
  { permType: 2, ...prefix("app") },
  { permType: 1, ...prefix("inbox") },
  { permType: 0, key: latin1Bytes("doc") },
];
export const initialKeys = ["app/1", "inbox/1", "doc", "secret"];
const [own, inbox, doc, secret] = initialKeys.map((key) => ({ key: latin1Bytes(key) }));

const read = (request: MethodCase["request"], quorum: Outcomes): MethodCase => ({
  request,
  quorum,
  noQuorum: timeouts,
});
const local = (request: MethodCase["request"], quorum: Outcomes): MethodCase => ({
  request,
  quorum,
  noQuorum: quorum,
});
const write = (request: MethodCase["request"], quorum: Outcomes): MethodCase => ({
  request,
  quorum,
  noQuorum: proposed,
  own: [waitsFirst],
});
const toUnknown = (outcomes: Outcomes) =>
  outcomes.map((each) => (each === timeout ? each : each.replace(/^\d+/, "2"))) as [...Outcomes];
/** etcd's locks and elections report every error as UNKNOWN. */
const unknown = (row: MethodCase): MethodCase => ({
  ...row,
  quorum: toUnknown(row.quorum),
  noQuorum: toUnknown(row.noQuorum),
});
const nest = (operation: object) => ({ success: [{ request_txn: { failure: [operation] } }] });
const byId = (ID: bigint) => ({ ID });
const withKeys = (ID: bigint) => ({ ID, keys: true });
const attach = (lease: bigint) => ({ key: latin1Bytes(`app/attached${lease}`), lease });
const candidate = (name: string) => (lease: bigint) => ({
  name: latin1Bytes(`${name}${lease}`),
  lease,
});
const leaderKey = {
  leader: { name: latin1Bytes("election"), key: latin1Bytes("election/x"), rev: 1n, lease: 404n },
};

const ownLease = { grantor: "ada", keys: [] } as const;
const writable = { grantor: "root", keys: ["app/leased", "inbox/leased"] } as const;
const foreign = { grantor: "root", keys: ["app/leased", "secret"] } as const;
const empty = { grantor: "root", keys: [] } as const;
const mixed = { grantor: "ada", keys: ["secret"] } as const;

const { AlarmAction } = pb.AlarmRequest;
const alarm = { memberID: 404n, alarm: pb.AlarmType.NOSPACE };
const unknownMember = { ID: 404n };

/** The first word of a name is the method. The cases run in this order. */
export const methodCases: Readonly<Record<string, MethodCase>> = {
  Range: read(own!, users()),
  "Range of a write-only key": read(inbox!, admins()),
  "Range from a readable key onward": read({ ...doc, range_end: latin1Bytes("\0") }, admins()),
  "Range that only counts": read({ ...secret, count_only: true }, admins()),
  "Range, serializable": local({ ...own, serializable: true }, users()),
  "Range, serializable, of a foreign key": local({ ...secret, serializable: true }, admins()),
  "Range that requires a leader": {
    request: { ...own, serializable: true },
    requiresLeader: true,
    quorum: users(),
    noQuorum: all(noLeader),
  },
  RangeStream: read(own!, users()),
  "RangeStream, serializable, of a foreign key": local({ ...secret, serializable: true }, admins()),
  Put: write(own!, users()),
  "Put to a read-only key": write(doc!, admins()),
  "Put to a write-only key": write({ ...inbox, ignore_value: true, ignore_lease: true }, users()),
  "Put to a write-only key with prev_kv": write({ ...inbox, prev_kv: true }, admins()),
  "Put to a write-only key with a lease": {
    ...write((lease) => ({ key: latin1Bytes("inbox/2"), lease }), users()),
    lease: ownLease,
  },
  "Put with a lease of writable keys": { ...write(attach, users()), lease: writable },
  "Put with a lease of foreign keys": { ...write(attach, admins()), lease: foreign },
  "Put with a foreign lease without keys": {
    ...write(attach, users()),
    lease: empty,
    own: [keepsEmptyLease, waitsFirst],
  },
  "Put with its own lease of foreign keys": {
    ...write(attach, admins()),
    lease: mixed,
    own: [{ quorum: users(), documented: "can always attach keys" }, waitsFirst],
  },
  "Put that requires a leader": {
    request: own!,
    requiresLeader: true,
    quorum: users(),
    noQuorum: all(noLeader),
  },
  "DeleteRange of write-only keys": write(prefix("inbox"), users()),
  "DeleteRange of write-only keys with prev_kv": write(
    { ...prefix("inbox"), prev_kv: true },
    admins(),
  ),
  "DeleteRange beyond the permitted keys": write(
    { key: latin1Bytes("inbox/"), range_end: latin1Bytes("j") },
    admins(),
  ),
  Txn: write({ compare: [doc], failure: [{ request_put: inbox }] }, users()),
  "Txn that only reads": read({ success: [{ request_range: own }] }, users()),
  "Txn, serializable": local(
    { success: [{ request_range: { ...own, serializable: true } }] },
    users(),
  ),
  "Txn that only compares": {
    ...local({ compare: [inbox] }, admins()),
    own: [{ noQuorum: timeouts, documented: "with only comparisons is linearizable" }],
  },
  "Txn with a nested read": write(nest({ request_range: secret }), admins()),
  "Txn with a nested delete": write(nest({ request_delete_range: secret }), admins()),
  "Txn with prev_kv": write({ success: [{ request_put: { ...inbox, prev_kv: true } }] }, admins()),
  "Txn with a lease of foreign keys": {
    ...write((id) => ({ success: [{ request_put: attach(id) }] }), admins()),
    lease: foreign,
  },
  Compact: {
    request: (id) => ({ revision: 2n + (id % 4n) }),
    quorum: admins(),
    noQuorum: admins(timeout),
  },

  Watch: local({ create_request: own }, users()),
  "Watch of a write-only key": local({ create_request: inbox }, admins()),
  "Watch from a readable key onward": local(
    { create_request: { ...doc, range_end: latin1Bytes("\0") } },
    admins(),
  ),
  "Watch from a negative revision": local(
    { create_request: { ...own, start_revision: -1n } },
    all("etcdserver: mvcc: required revision has been compacted"),
  ),
  "Watch that requires a leader": {
    request: { create_request: own },
    requiresLeader: true,
    quorum: users(),
    noQuorum: all(noLeader),
  },

  LeaseGrant: { request: (ID) => ({ ID, TTL: 600n }), quorum: users(), noQuorum: users(timeout) },
  "LeaseGrant without any permission": {
    request: (ID) => ({ ID, TTL: 600n }),
    user: "vera",
    quorum: users(),
    noQuorum: users(timeout),
    own: [needsPermissionForLease],
  },
  "LeaseRevoke of writable keys": {
    request: byId,
    lease: writable,
    quorum: users(),
    noQuorum: users(timeout),
  },
  "LeaseRevoke of foreign keys": {
    request: byId,
    lease: mixed,
    quorum: admins(),
    noQuorum: users(timeout),
  },
  "LeaseRevoke of a foreign lease without keys": {
    request: byId,
    lease: empty,
    quorum: users(),
    noQuorum: users(timeout),
    own: [keepsEmptyLease],
  },
  "LeaseKeepAlive of writable keys": {
    request: byId,
    lease: writable,
    quorum: users(),
    noQuorum: all(noLeader),
  },
  "LeaseKeepAlive of foreign keys": {
    request: byId,
    lease: foreign,
    quorum: admins(),
    noQuorum: all(noLeader),
  },
  LeaseTimeToLive: { request: byId, lease: foreign, quorum: users(), noQuorum: users(noLeader) },
  "LeaseTimeToLive with write-only keys": {
    request: withKeys,
    lease: writable,
    quorum: admins(),
    noQuorum: admins(noLeader),
    own: [{ ...waitsFirst, noQuorum: users(noLeader) }],
  },
  LeaseLeases: local({}, admins()),

  MemberList: local({}, users()),
  "MemberList, linearizable": read({ linearizable: true }, users()),
  MemberAdd: {
    request: (id) => ({ peerURLs: [`http://127.0.0.1:${(id % 4n) + 1n}`], isLearner: true }),
    quorum: admins(),
    noQuorum: admins(timeout),
  },
  MemberRemove: {
    request: unknownMember,
    quorum: admins("5 etcdserver: member not found"),
    noQuorum: admins(timeout),
  },
  MemberPromote: {
    request: unknownMember,
    quorum: admins("5 etcdserver: member not found"),
    noQuorum: admins(noLeader),
    own: [
      { noQuorum: admins(timeout), documented: "`MemberPromote` fails with `no leader` instead" },
    ],
  },
  MemberUpdate: {
    request: { ...unknownMember, peerURLs: ["http://127.0.0.1:9"] },
    quorum: admins("5 etcdserver: member not found"),
    noQuorum: admins(timeout),
  },

  Status: local({}, users()),
  Alarm: { request: {}, quorum: users(), noQuorum: users(timeout), own: [waitsFirst] },
  "Alarm that is raised": {
    request: { ...alarm, action: AlarmAction.ACTIVATE },
    quorum: admins(),
    noQuorum: admins(timeout),
  },
  "Alarm that is cleared": {
    request: { ...alarm, action: AlarmAction.DEACTIVATE },
    quorum: admins(),
    noQuorum: admins(timeout),
  },
  Defragment: local({}, admins()),
  Hash: local({}, admins()),
  HashKV: local({}, admins()),
  Snapshot: {
    ...local({}, admins()),
    own: [{ noQuorum: admins(noSnapshot), documented: "**`Snapshot` needs a quorum**" }],
  },
  MoveLeader: local({ targetID: 404n }, admins("9 etcdserver: not leader")),
  Downgrade: {
    request: { version: "3.6" },
    quorum: admins(),
    noQuorum: admins(timeout),
    own: [
      { quorum: admins(noDowngrade), noQuorum: admins(noDowngrade), documented: "`UNIMPLEMENTED`" },
    ],
  },

  Lock: unknown({ ...write(candidate("app/lock"), users()), lease: ownLease }),
  "Lock on foreign keys": unknown({ ...write(candidate("lock"), admins()), lease: ownLease }),
  Unlock: unknown(write({ key: latin1Bytes("lock/x") }, admins())),
  Campaign: unknown({ ...write(candidate("app/election"), users()), lease: ownLease }),
  Proclaim: unknown(write(leaderKey, admins("2 election: not leader"))),
  Resign: unknown(write(leaderKey, admins())),
  Leader: unknown(read({ name: latin1Bytes("app") }, users())),
  "Leader of foreign keys": unknown(
    read({ name: latin1Bytes("lock") }, admins("2 election: no leader")),
  ),
  Observe: {
    ...read({ name: latin1Bytes("app") }, ["the end", "the end", ok, ok]),
    own: [{ quorum: users(), documented: "`Observe` fails with an error" }],
  },

  Authenticate: read({ name: "ada", password: "secret" }, all(ok)),
  "Authenticate with a wrong password": read({ name: "ada", password: "wrong" }, all(authFailed)),
  AuthStatus: {
    ...write({}, [ok, badToken, ok, ok]),
    own: [{ quorum: all(ok), documented: "`AuthStatus` ignores an invalid token" }, waitsFirst],
  },
  AuthEnable: write({}, admins()),
  UserAdd: write({ name: "bob", password: "" }, admins()),
  "UserAdd without a name": write({ password: "secret" }, admins(noUser)),
  "UserAdd without a password": write({ name: "cert", options: { no_password: true } }, admins()),
  "Authenticate of a user without a password": {
    ...read(
      { name: "cert", password: "x" },
      all("2 auth: authentication failed, password was given for no password user"),
    ),
    own: [{ quorum: all(authFailed), documented: "does not reveal which users have no password" }],
  },
  UserChangePassword: write({ name: "bob", password: "new" }, admins()),
  "UserChangePassword to none": write({ name: "bob" }, admins()),
  "Authenticate with a removed password": read({ name: "bob", password: "new" }, all(authFailed)),
  UserGrantRole: write({ user: "bob", role: "app" }, admins()),
  "UserGet of oneself": write({ name: "ada" }, users()),
  "UserGet of another user": write({ name: "bob" }, admins()),
  "UserGet of an unknown user": write({ name: "eve" }, admins("9 etcdserver: user name not found")),
  UserList: write({}, admins()),
  UserRevokeRole: write({ name: "bob", role: "app" }, admins()),
  "UserRevokeRole of root": write(
    { name: "root", role: "root" },
    admins("3 etcdserver: invalid auth management"),
  ),
  UserDelete: write({ name: "bob" }, admins()),
  "UserDelete of root": write({ name: "root" }, admins("3 etcdserver: invalid auth management")),
  "RoleList before root is added": write({}, admins()),
  "RoleGet of root before it is added": write(
    { role: "root" },
    admins("9 etcdserver: role name not found"),
  ),
  "RoleAdd of root": write({ name: "root" }, admins()),
  "RoleGet of root": write({ role: "root" }, admins()),
  "RoleGet of one's own role": write({ role: "app" }, users()),
  RoleAdd: write({ name: "new" }, admins()),
  "RoleAdd without a name": write({}, admins("3 etcdserver: role name is empty")),
  RoleGrantPermission: write({ name: "new", perm: doc }, admins()),
  "RoleGrantPermission of an empty range": write(
    { name: "new", perm: { ...doc, range_end: latin1Bytes("a") } },
    admins("3 etcdserver: invalid auth management"),
  ),
  RoleRevokePermission: write({ role: "new", ...doc }, admins()),
  RoleList: write({}, admins()),
  RoleDelete: write({ role: "new" }, admins()),
  "RoleDelete of root": write({ role: "root" }, admins("3 etcdserver: invalid auth management")),
  AuthDisable: write({}, admins()),
};

const both = (outcomes: Outcomes): Expectation => ({ quorum: outcomes, noQuorum: outcomes });
const anyValidToken: Outcomes = [ok, badToken, ok, ok];
const rawBadToken = "2 auth: invalid auth token";
const oldAdmins = both([
  "2 auth: user name is empty",
  rawBadToken,
  "2 auth: permission denied",
  ok,
]);
const oldAlarm: Expectation = {
  quorum: [ok, rawBadToken, ok, ok],
  noQuorum: [timeout, rawBadToken, timeout, timeout],
};
const oldLeaseQuery = { quorum: all(ok), noQuorum: all(noLeader) };

/**
 * Where Debian's etcd 3.4.23 differs from 3.7. It predates most of etcd's security advisories, so this also shows that
 * the cases cover them. The replies of these cases are not compared. Null means that etcd is not called.
 */
export const oldEtcd: Readonly<Record<string, Partial<Expectation> | null>> = {
  RangeStream: null,
  "RangeStream, serializable, of a foreign key": null,
  Downgrade: null,
  AuthStatus: null,
  // Times out for an unknown member.
  MemberPromote: null,

  // GHSA-rfx7-8w68-q57q
  "Txn with a nested read": { quorum: anyValidToken },
  "Txn with a nested delete": { quorum: anyValidToken },
  // GHSA-x35m-3gp4-4fh5
  "Txn with prev_kv": { quorum: users() },
  "Txn with a lease of foreign keys": { quorum: users() },
  // GHSA-xg4h-6gfc-h4m8
  "Watch from a readable key onward": both(users()),
  // CVE-2023-32082
  "LeaseTimeToLive with write-only keys": oldLeaseQuery,
  // Methods without a check, among them those of GHSA-q8m4-xhhv-38mg.
  Compact: { quorum: anyValidToken, noQuorum: proposed },
  LeaseGrant: { quorum: anyValidToken, noQuorum: proposed },
  "LeaseGrant without any permission": { quorum: anyValidToken, noQuorum: proposed },
  "LeaseRevoke of writable keys": { noQuorum: proposed },
  "LeaseRevoke of foreign keys": { noQuorum: proposed },
  "LeaseRevoke of a foreign lease without keys": { quorum: anyValidToken, noQuorum: proposed },
  "LeaseKeepAlive of writable keys": oldLeaseQuery,
  "LeaseKeepAlive of foreign keys": oldLeaseQuery,
  LeaseTimeToLive: oldLeaseQuery,
  LeaseLeases: both(all(ok)),
  MemberList: both(all(ok)),
  "MemberList, linearizable": both(all(ok)),
  Status: both(all(ok)),
  Alarm: oldAlarm,
  "Alarm that is raised": oldAlarm,
  "Alarm that is cleared": oldAlarm,
  MoveLeader: both(all("9 etcdserver: not leader")),

  Defragment: oldAdmins,
  Hash: oldAdmins,
  HashKV: oldAdmins,
  Snapshot: oldAdmins,
  "Watch from a negative revision": both(users()),
  Authenticate: { quorum: anyValidToken },
  // Lists no permissions.
  "RoleGet of root": {},
  "RoleGrantPermission of an empty range": { quorum: admins() },
};

import { afterAll, beforeAll, expect, test } from "vitest";
import {
  AuthDescriptor,
  ClusterDescriptor,
  KVDescriptor,
  LeaseDescriptor,
  MaintenanceDescriptor,
  WatchDescriptor,
} from "../../../../kvserver/api/etcd/gen/services.js";
import type { Logger } from "../../../../lib/logger.js";
import type { ServiceDescriptor } from "../../../../rpc/service.js";
import { eventually } from "../../../support/eventually.js";
import { closeAfterTest, startNodes } from "../../../support/fixtures.js";
import { InProcessCluster, quickElections } from "../../../support/inProcessCluster.js";
import { Caller, type Outcome } from "./caller.js";

const anonymous = { status: 3, text: "etcdserver: user name is empty" };
const denied = { status: 7, text: "etcdserver: permission denied" };
const [inbox, inboxEnd, letter] = ["inbox/", "inbox0", "inbox/letter"].map((text) =>
  Buffer.from(text),
);

const logged: object[] = [];
const write = (fields: object): void => void logged.push(fields);
const log: Logger = { debug: write, info: write, warn: write, error: write };
let cluster: InProcessCluster;
/** The administrator, connected to the leader. */
let root: Caller;
/** A user with write-only permission on alphabetic keys. */
let ada: Caller;
let lagging: number;

/**
 * Outcomes of requests to a node that was partitioned from its peers, but not from clients, while the first users were
 * created.
 */
let early: Outcome[];

beforeAll(async () => {
  cluster = await InProcessCluster.start(3, {}, { etcd: true, log });
  const addresses = cluster.etcdAddresses;
  const leader = await cluster.leader();
  lagging = (leader + 1) % addresses.length;
  root = new Caller(addresses[leader]!);
  const client = new Caller(addresses[lagging]!);
  await client.call(MaintenanceDescriptor, "Status", {});
  cluster.cutOff(lagging);
  await must(AuthDescriptor, "UserAdd", { name: "root", password: "secret" });
  await must(AuthDescriptor, "UserGrantRole", { user: "root", role: "root" });
  await must(AuthDescriptor, "AuthEnable", {});
  await root.login("root", "secret");
  const requests = [
    client.call(KVDescriptor, "Put", { key: letter, value: letter }),
    client.call(LeaseDescriptor, "LeaseGrant", { ID: 1n, TTL: 60n }),
    client.call(ClusterDescriptor, "MemberAdd", { peerURLs: ["http://10.0.0.1:1"] }),
    client.call(ClusterDescriptor, "MemberRemove", { ID: 1n }),
  ];
  // Barrier: once this call returns, the node has received the earlier requests.
  await client.call(MaintenanceDescriptor, "Status", {});
  cluster.reconnect();
  early = await Promise.all(requests);
  client.close();
  await must(AuthDescriptor, "RoleAdd", { name: "sender" });
  const perm = { permType: 1, key: inbox, range_end: inboxEnd };
  await must(AuthDescriptor, "RoleGrantPermission", { name: "sender", perm });
  await must(AuthDescriptor, "UserAdd", { name: "ada", password: "secret" });
  await must(AuthDescriptor, "UserGrantRole", { user: "ada", role: "sender" });
  ada = new Caller(addresses[lagging]!);
  await ada.login("ada", "secret");
});

afterAll(async () => {
  root.close();
  ada.close();
  await cluster.close();
});

async function must(service: ServiceDescriptor, method: string, request: object): Promise<void> {
  expect(await root.call(service, method, request)).toHaveProperty("reply");
}

test("a node that has not yet replicated the users rejects unauthenticated writes", () => {
  expect(early).toEqual([anonymous, anonymous, anonymous, anonymous]);
});

test("a deposed leader forwards no write that the current permissions deny", async () => {
  const own = await startNodes(3, quickElections, { etcd: true });
  const callers = own.etcdAddresses.map((address) => closeAfterTest(new Caller(address)));
  const old = await own.leader();
  const [client, admin] = [callers[old]!, callers[(old + 1) % callers.length]!];
  expect(await client.call(KVDescriptor, "Put", { key: inbox })).toHaveProperty("reply");
  own.cutOff(old);
  const put = client.call(KVDescriptor, "Put", { key: letter, value: letter });
  await eventually("a new leader", async () => (await own.leader()) !== old);
  await admin.call(AuthDescriptor, "UserAdd", { name: "root", password: "secret" });
  await admin.call(AuthDescriptor, "UserGrantRole", { user: "root", role: "root" });
  expect(await admin.call(AuthDescriptor, "AuthEnable", {})).toHaveProperty("reply");
  own.reconnect();
  expect(await put).not.toHaveProperty("reply");
  await admin.login("root", "secret");
  const found = await admin.call(KVDescriptor, "Range", { key: inbox, range_end: inboxEnd });
  expect(found).toMatchObject({ reply: { count: 1 } });
});

test("a user cannot revoke, renew or use another user's lease while it has no keys", async () => {
  await must(LeaseDescriptor, "LeaseGrant", { ID: 6n, TTL: 600n });
  expect(await ada.call(LeaseDescriptor, "LeaseRevoke", { ID: 6n })).toEqual(denied);
  expect(await ada.call(KVDescriptor, "Put", { key: letter, lease: 6n })).toEqual(denied);
  const renewals = ada.stream(LeaseDescriptor, "LeaseKeepAlive");
  renewals.send({ ID: 6n });
  await expect(renewals.next()).rejects.toThrow(denied.text);
  await must(LeaseDescriptor, "LeaseRevoke", { ID: 6n });
});

test("a read-only user's transaction cannot multiply a large value beyond maxResultBytes", async () => {
  const key = Buffer.from("large");
  await must(AuthDescriptor, "RoleAdd", { name: "viewer" });
  await must(AuthDescriptor, "RoleGrantPermission", { name: "viewer", perm: { key } });
  await must(AuthDescriptor, "UserAdd", { name: "vera", password: "secret" });
  await must(AuthDescriptor, "UserGrantRole", { user: "vera", role: "viewer" });
  const put = await root.call(KVDescriptor, "Put", { key, value: Buffer.alloc(4_000_000) });
  const revision = BigInt(
    (put as { reply: { header: { revision: number } } }).reply.header.revision,
  );
  await must(KVDescriptor, "Put", { key });
  const vera = closeAfterTest(new Caller(cluster.etcdAddresses[lagging]!));
  await vera.login("vera", "secret");
  const reads = Array.from({ length: 64 }, () => ({ request_range: { key, revision } }));
  const success = Array.from({ length: 5 }, () => ({ request_txn: { success: reads } }));
  expect(await vera.call(KVDescriptor, "Txn", { success })).toEqual({
    status: 8,
    text: expect.stringContaining("maxResultBytes"),
  });
});

test("a write-only user cannot list the keys of its own lease", async () => {
  expect(await ada.call(LeaseDescriptor, "LeaseGrant", { ID: 7n, TTL: 60n })).toHaveProperty(
    "reply",
  );
  await must(KVDescriptor, "Put", { key: letter, lease: 7n });
  const [lease, keys] = await Promise.all(
    [false, true].map((each) =>
      ada.call(LeaseDescriptor, "LeaseTimeToLive", { ID: 7n, keys: each }),
    ),
  );
  expect(lease).toMatchObject({ reply: { grantedTTL: 60 } });
  expect(keys).toEqual(denied);
});

test("a user can list the leases only if it may read all of their keys", async () => {
  await must(LeaseDescriptor, "LeaseGrant", { ID: 771n, TTL: 600n });
  expect(await ada.call(LeaseDescriptor, "LeaseLeases", {})).toEqual(denied);
  await must(LeaseDescriptor, "LeaseRevoke", { ID: 7n });
  expect(await ada.call(LeaseDescriptor, "LeaseLeases", {})).toMatchObject({
    reply: { leases: [{ ID: 771 }] },
  });
});

async function whyNoWatch(): Promise<unknown> {
  const watch = ada.stream(WatchDescriptor, "Watch");
  watch.send({ create_request: { key: letter } });
  const { cancel_reason } = (await watch.next()) as { cancel_reason?: string };
  watch.end();
  return cancel_reason;
}

test("a client with an invalid token is prompted to log in again", async () => {
  expect(await whyNoWatch()).toBe(`rpc error: code = PermissionDenied desc = ${denied.text}`);
  await must(AuthDescriptor, "UserDelete", { name: "ada" });
  const text = "etcdserver: invalid auth token";
  expect(await ada.call(KVDescriptor, "Put", { key: letter })).toEqual({ status: 16, text });
  // etcd's Go client only re-authenticates on an exact match of this message.
  expect(await whyNoWatch()).toBe(`rpc error: code = Unauthenticated desc = ${text}`);
});

test("the database size is visible only with read permission on all keys", async () => {
  const vera = closeAfterTest(new Caller(cluster.etcdAddresses[lagging]!));
  await vera.login("vera", "secret");
  const { reply } = (await vera.call(MaintenanceDescriptor, "Status", {})) as { reply: object };
  expect(reply).toHaveProperty("version");
  const emptyBytes = 4096;
  expect(reply).toMatchObject({ dbSize: emptyBytes, dbSizeInUse: emptyBytes });
  await must(KVDescriptor, "Put", { key: letter, value: letter });
  const whole = await root.call(MaintenanceDescriptor, "Status", {});
  expect((whole as { reply: { dbSize: number } }).reply.dbSize).toBeGreaterThan(emptyBytes);
});

test("the audit log records failed logins and the author of each change", async () => {
  const login = { name: "root", password: "wrong" };
  const outcome = await root.call(AuthDescriptor, "Authenticate", login);
  expect(outcome).toHaveProperty("status", 3);
  expect(logged).toContainEqual(expect.objectContaining({ audit: "login", user: "root" }));
  await must(AuthDescriptor, "RoleAdd", { name: "reader" });
  const change = { audit: "change", user: "root", setRole: "reader" };
  expect(logged).toContainEqual(expect.objectContaining(change));
});

import { afterEach, beforeEach, describe, expect, test } from "vitest";
import { snapshotState } from "../../../kvserver/state/stateSnapshot.js";
import { noBytes } from "../../../lib/bytes.js";
import {
  MaintenanceMethods,
  KeyValueMethods,
  AccessMethods,
  kvServerRpcMethods,
} from "../../../proto/index.js";
import {
  endOfKeys,
  OperationKind,
  Outcome,
  prefixRange,
  Target,
  type KvOperation,
  type WriteRequest,
} from "../../../proto/keyValue.js";
import { keepAliveMethod, type Init } from "../../../proto/keyValueCodecs.js";
import { MprpcController } from "../../../rpc/mprpcController.js";
import type { CallOrigin } from "../../../rpc/mprpcController.js";
import type { PeerIdentity } from "../../../rpc/peerIdentity.js";
import type { MethodDescriptor } from "../../../rpc/service.js";
import { RpcStatus } from "../../../rpc/status.js";
import { anyNodeName } from "../../../rpc/tls/tlsDirectory.js";
import { bytes } from "../../support/bytes.js";
import { countCompares } from "../../support/countCompares.js";
import { eventually } from "../../support/eventually.js";
import { createNodeIdentity } from "../../support/nodeIdentity.js";
import { connection, SecuredServer, getTestToken, type Change } from "./securedServer.js";

let store: SecuredServer;

beforeEach(async () => {
  store = await SecuredServer.start({ v1User: "old" });
});

afterEach(() => store.stop());

const grant = (prefix: string, permissions: { read?: true; write?: true }) => ({
  prefix: bytes(prefix),
  ...permissions,
});

const step = (operation: Init<KvOperation>): Init<WriteRequest> => ({ operations: [operation] });
const nest = (txn: Init<WriteRequest>): Init<WriteRequest> =>
  step({ kind: OperationKind.txn, txn });

async function statusOf<Req>(
  method: MethodDescriptor<Req>,
  request: Req,
  origin: CallOrigin,
): Promise<string> {
  return (await store.call(method, request, origin)).status;
}

/** Returns the status of a put over TLS from a client with a certificate for the user "app". */
async function putWith(certificate: Partial<PeerIdentity>): Promise<string> {
  const trusted = { authorized: true, subject: "O=x\nCN=app", subjectAltNames: [] };
  const identity = { ...trusted, ...certificate } as unknown as PeerIdentity;
  return (await store.put("a/1", connection({ encrypted: true, identity }))).status;
}

describe("before an administrator exists", () => {
  test("all requests are allowed, including from a client that already logs in", async () => {
    await store.user("app");
    const future = await store.login("later", "some password");
    for (const origin of [connection(), future])
      expect(await store.put("a", origin)).toMatchObject({ status: "OK" });
  });

  test.each(["app", "root"])(
    "an unverified login as %s ends when access control begins",
    async (user) => {
      const identity = { authorized: true, subject: "CN=root", subjectAltNames: [] } as never;
      const [origin, anonymous] = [
        connection({ encrypted: true, identity }),
        connection({ encrypted: true }),
      ];
      for (const each of [origin, anonymous])
        expect(await statusOf(AccessMethods.Login, { user, password: "guess" }, each)).toBe("OK");
      expect(await store.put("a", anonymous)).toMatchObject({ status: "UNAUTHENTICATED" });
      await store.user("app");
      expect(await store.put("a", origin)).toMatchObject({ status: "OK" });
      await store.user("root", { admin: true });
      expect(await store.put("a", origin)).toMatchObject({ status: "UNAUTHENTICATED" });
      expect((await store.read({ reads: [{ key: bytes("a") }] }, origin)).status).toBe(
        "UNAUTHENTICATED",
      );
    },
  );

  test("over TLS, only clients with a certificate are allowed", async () => {
    const { status, text } = await store.put("a", connection({ encrypted: true }));
    expect(status).toBe("UNAUTHENTICATED");
    expect(text).toContain("clientAccess=anonymous");
  });

  test("clientAccess=anonymous admits TLS clients without a certificate, but only until then", async () => {
    await store.stop();
    store = await SecuredServer.start({ clientAccess: "anonymous" });
    const anonymous = connection({ encrypted: true });
    expect(await store.put("a", anonymous)).toMatchObject({ status: "OK" });
    await store.user("root", { admin: true }, anonymous);
    expect(await store.put("a", anonymous)).toMatchObject({ status: "UNAUTHENTICATED" });
  });

  test("a wrong password is rejected", async () => {
    await store.user("app");
    await expect(store.login("app", "wrong")).rejects.toThrow("wrong user or password");
  });
});

describe("with users", () => {
  let root: CallOrigin;
  let app: CallOrigin;

  beforeEach(async () => {
    await store.change({
      set_role: { name: "a", grants: [grant("a/", { read: true, write: true })] },
    });
    await store.change({ set_role: { name: "log", grants: [grant("log/", { write: true })] } });
    await store.change({ set_role: { name: "see", grants: [grant("see/", { read: true })] } });
    app = await store.user("app", { roles: ["a", "log", "see"] });
    root = await store.user("root", { admin: true });
    await store.put("b/1", root);
    await store.put("see/1", root);
  });

  test("an unauthenticated client is denied everything", async () => {
    const anonymous = createNodeIdentity(1, { isMember: false });
    for (const origin of [connection(), connection({ principal: anonymous })]) {
      expect(await store.put("a/1", origin)).toMatchObject({ status: "UNAUTHENTICATED" });
      const read = await store.read({ reads: [{ key: bytes("a/1") }] }, origin);
      expect(read.status).toBe("UNAUTHENTICATED");
      expect(() => store.watch([prefixRange(bytes("a/"))], origin)).toThrow("log in");
    }
  });

  test("a cluster peer cannot write on its own behalf", async () => {
    const origin = connection({ principal: createNodeIdentity(1) });
    expect(await store.put("a/1", origin)).toMatchObject({ status: "PERMISSION_DENIED" });
    expect(store.server.kvServer.machine.get(bytes("a/1"))).toBeUndefined();
  });

  const { append, add, delete: remove, read, grant: lease, revoke } = OperationKind;
  const inA = { key: bytes("a/1") };
  const inLog = { key: bytes("log/1") };
  const inSee = { key: bytes("see/1") };
  const allOfSee = prefixRange(bytes("see/"));
  const readLog = 'read permission for key "log/1"';
  const writeSee = 'write permission for key "see/1"';

  test.each<[string, Init<WriteRequest>, string]>([
    ["a put to a writable prefix", step(inLog), ""],
    ["a put that returns the previous value", step({ ...inLog, previous: true }), readLog],
    ["a put that keeps the old value", step({ ...inLog, keepValue: true }), ""],
    ["a put that keeps the old lease", step({ ...inLog, keepLease: true }), ""],
    ["a put with a lease", step({ ...inLog, lease: bytes("none") }), ""],
    ["a put to a read-only prefix", step(inSee), writeSee],
    ["an append", step({ ...inA, kind: append }), ""],
    ["an append without read permission", step({ ...inLog, kind: append }), readLog],
    ["an addition", step({ ...inA, kind: add, number: 1 }), ""],
    ["an addition without read permission", step({ ...inLog, kind: add }), readLog],
    ["a deletion", step({ ...inA, kind: remove }), ""],
    ["a deletion without read permission", step({ ...inLog, kind: remove }), ""],
    [
      "a deletion that returns the values",
      step({ ...inLog, kind: remove, previous: true }),
      readLog,
    ],
    [
      "a deletion of all keys",
      step({ key: bytes(""), end: endOfKeys, kind: remove }),
      'write permission for all keys with prefix ""',
    ],
    ["a read", step({ kind: read, read: allOfSee }), ""],
    [
      "a read that extends beyond the prefix",
      step({ kind: read, read: { ...allOfSee, end: bytes("see1") } }),
      'read permission for all keys from "see/" to "see1"',
    ],
    ["a read without read permission", step({ kind: read, read: inLog }), readLog],
    ["a new lease", step({ kind: lease, lease: bytes("new"), ttlMs: 1000 }), ""],
    ["revoking a lease without keys", step({ kind: revoke, lease: bytes("none") }), ""],
    ["a compare", { compares: [{ ...inSee, target: Target.version }] }, ""],
    ["a compare without read permission", { compares: [inSee, inLog] }, readLog],
    ["the branch that is not taken", { operations: [inA], otherwise: [inA, inSee] }, writeSee],
    ["a put that requires the key", step({ ...inLog, mustExist: true }), ""],
    ["a nested transaction", nest({ compares: [inSee], operations: [inA] }), ""],
    ["a nested compare", nest({ compares: [inLog], operations: [inA] }), readLog],
    ["a nested read", nest(step({ kind: read, read: inLog })), readLog],
    ["a deeply nested branch that is not taken", nest(nest({ otherwise: [inSee] })), writeSee],
    [
      "a nested compaction",
      nest(step({ kind: OperationKind.compact, number: 1 })),
      "admin permission for COMPACT",
    ],
  ])("%s", async (_name, request, denied) => {
    const { text } = await store.write(request, app);
    expect(text).toBe(denied === "" ? "" : `user "app" has no ${denied}`);
  });

  test("a user cannot use another user's lease while it has no keys", async () => {
    const id = bytes("lease");
    await store.write(step({ kind: lease, lease: id, ttlMs: 60_000 }), root);
    const text =
      'user "app" has no write permission for lease 6c65617365, which belongs to another user';
    const denied = { status: "PERMISSION_DENIED", text };
    expect(await store.write(step({ ...inA, lease: id }), app)).toMatchObject(denied);
    expect(await store.write(step({ kind: revoke, lease: id }), app)).toMatchObject(denied);
    expect(await store.call(keepAliveMethod, { leases: [id] }, app)).toMatchObject(denied);
    expect(await store.call(keepAliveMethod, { leases: [id] }, root)).toMatchObject({
      status: "OK",
    });
  });

  test("a user can use another user's lease if it may write all of its keys", async () => {
    const held = { lease: bytes("lease") };
    const renew = () => store.call(keepAliveMethod, { leases: [held.lease] }, app);
    const operations = [
      { ...held, kind: lease, ttlMs: 60_000 },
      { ...inLog, ...held },
    ];
    await store.write({ operations }, root);
    expect(await renew()).toMatchObject({ status: "OK" });
    expect(await store.write(step({ ...inA, ...held }), app)).toMatchObject({ status: "OK" });
    await store.write(step({ ...inSee, ...held }), root);
    const denied = { text: expect.stringContaining("which has keys that it may not write") };
    expect(await renew()).toMatchObject(denied);
    expect(await store.write(nest(step({ ...inA, ...held })), app)).toMatchObject(denied);
    await store.write(step({ ...inSee, kind: remove }), root);
    expect(await store.write(step({ kind: revoke, ...held }), app)).toMatchObject({ status: "OK" });
  });

  test("the keys that are checked for another user's lease are limited", async () => {
    const held = { lease: bytes("lease") };
    const putMany = (from: number, origin: typeof app) => {
      const keys = Array.from({ length: 1_000 }, (_, i) => bytes(`a/${from}/${i}`));
      return store.write({ operations: keys.map((key) => ({ key, ...held })) }, origin);
    };
    await store.write(step({ ...held, kind: lease, ttlMs: 60_000 }), root);
    await putMany(0, root);
    for (let part = 1; part < 5; part++) expect((await putMany(part, app)).status).toBe("OK");
    expect((await putMany(5, app)).text).toContain("at most 4096 keys");
  });

  test("a lease belongs to the user whose grant is applied first", async () => {
    const held = { lease: bytes("lease") };
    const other = await store.user("other", { roles: ["a"] }, root);
    // All are authorized and proposed before the lease exists.
    const replies = await Promise.all([
      store.write(step({ ...held, kind: lease, ttlMs: 60_000 }), app),
      store.write(step({ key: bytes("a/2"), ...held }), other),
      store.write(step({ kind: revoke, ...held }), other),
      store.write(step({ ...inA, ...held }), app),
    ]);
    const denied = "PERMISSION_DENIED";
    expect(replies.map(({ status }) => status)).toEqual(["OK", denied, denied, "OK"]);
    const { machine } = store.server.kvServer;
    expect([machine.get(inA.key), machine.get(bytes("a/2"))]).toEqual([noBytes, undefined]);
  });

  test("a user can attach many keys to a lease and then renew it", async () => {
    const id = bytes("lease");
    await store.write(step({ kind: lease, lease: id, ttlMs: 60_000 }), app);
    const putMany = (from: string): ReturnType<typeof store.write> => {
      const keys = Array.from({ length: 1_000 }, (_, i) => bytes(`a/${from}/${i}`));
      return store.write({ operations: keys.map((key) => ({ key, lease: id })) }, app);
    };
    for (let part = 0; part < 8; part++)
      expect(await putMany(`${part}`)).toMatchObject({ status: "OK" });
    const compares = countCompares();
    expect((await putMany("last")).reply).toMatchObject({ outcome: Outcome.ok });
    // The keys that the lease already has are not checked again.
    expect(compares()).toBeLessThan(200_000);
    expect(await store.call(keepAliveMethod, { leases: [id] }, app)).toMatchObject({
      status: "OK",
    });
  });

  test("renewing or revoking a lease requires write permission on its keys, even for its owner", async () => {
    const held = { lease: bytes("lease") };
    await store.write(step({ ...held, kind: lease, ttlMs: 60_000 }), app);
    await store.write(step({ ...inSee, ...held }), root);
    expect(await store.call(keepAliveMethod, { leases: [held.lease] }, app)).toMatchObject({
      status: "PERMISSION_DENIED",
    });
    expect(await store.write(step({ kind: revoke, ...held }), app)).toMatchObject({
      status: "PERMISSION_DENIED",
    });
  });

  test("the original RPC methods require the same permissions", async () => {
    const [key, nothing] = [bytes("log/1"), bytes("")];
    const write = { Key: key, Value: nothing, ClientId: nothing, RequestId: 0 };
    const { PutAppend, Get } = kvServerRpcMethods;
    const [{ OpenSession }, { RaiseVersion }] = [KeyValueMethods, MaintenanceMethods];
    expect(await statusOf(PutAppend, { ...write, Op: bytes("Put") }, app)).toBe("OK");
    expect(await statusOf(PutAppend, { ...write, Op: bytes("Append") }, app)).toBe(
      "PERMISSION_DENIED",
    );
    expect(await statusOf(Get, { Key: key }, app)).toBe("PERMISSION_DENIED");
    expect(await statusOf(Get, { Key: bytes("see/1") }, app)).toBe("OK");
    expect(await statusOf(OpenSession, { client_id: bytes("id") }, app)).toBe("OK");
    expect(await statusOf(RaiseVersion, {}, app)).toBe("PERMISSION_DENIED");
    expect(await statusOf(OpenSession, { client_id: bytes("id") }, connection())).toBe(
      "UNAUTHENTICATED",
    );
  });

  test("protocol v1 clients get the permissions of the configured user", async () => {
    const old = connection({ protocolVersion: 1 });
    expect(await store.put("a/1", old)).toMatchObject({ status: "PERMISSION_DENIED" });
    await store.user("old", { roles: ["a"] }, root);
    expect(await store.put("a/1", old)).toMatchObject({ status: "OK" });
    expect(await store.put("b/1", old)).toMatchObject({ status: "PERMISSION_DENIED" });
  });

  test("protocol v1 clients over TLS do not get the permissions of the configured user", async () => {
    await store.user("old", { roles: ["a"] }, root);
    const overTls = connection({ protocolVersion: 1, encrypted: true });
    expect(await store.put("a/1", overTls)).toMatchObject({ status: "UNAUTHENTICATED" });
  });

  test("a certificate identifies its user, unless it is a node certificate or untrusted", async () => {
    expect(await putWith({})).toBe("OK");
    expect(await putWith({ subject: "CN=nobody" })).toBe("PERMISSION_DENIED");
    expect(await putWith({ subject: "CN=app\nCN=root" })).toBe("UNAUTHENTICATED");
    expect(await putWith({ subject: "CN=app + CN=root" })).toBe("UNAUTHENTICATED");
    expect(await putWith({ subject: "CN=app + OU=x" })).toBe("OK");
    expect(await putWith({ authorized: false })).toBe("UNAUTHENTICATED");
    expect(await putWith({ subjectAltNames: [`DNS:${anyNodeName}`] })).toBe("UNAUTHENTICATED");
  });

  test("a key or range permission covers exactly that range, and survives changes to the role's prefixes", async () => {
    const range_grants = [
      { key: bytes("one"), write: true },
      { key: bytes("x"), end: bytes("y"), write: true },
    ];
    const set_role = { name: "ranges", range_grants };
    await store.change({ set_role, sets_range_grants: true }, root);
    const user = await store.user("ranger", { roles: ["ranges"] }, root);
    const writable = async (): Promise<string[]> => {
      const keys = ["one", "one\0", "onf", "p", "w", "x", "x/1", "y"];
      const responses = await Promise.all(keys.map((key) => store.put(key, user)));
      return keys.filter((_key, i) => responses[i]!.status === "OK");
    };
    expect(await writable()).toEqual(["one", "x", "x/1"]);
    await store.change(
      { set_role: { name: "ranges", grants: [grant("p", { write: true })] } },
      root,
    );
    expect(await writable()).toEqual(["one", "p", "x", "x/1"]);
    await store.change({ set_role: { name: "ranges" }, sets_range_grants: true }, root);
    expect(await writable()).toEqual([]);
  });

  test("node status beyond the role requires read permission on all keys", async () => {
    const { Status } = MaintenanceMethods;
    for (const origin of [connection(), app]) {
      const { reply } = await store.call(Status, {}, origin);
      expect(reply).toMatchObject({ role: "leader", keys: 0, revision: 0 });
    }
    const { reply } = await store.call(Status, {}, root);
    expect(reply).toMatchObject({ role: "leader", keys: 2 });
  });

  describe("an access change", () => {
    test("applies to the next request on open connections", async () => {
      expect(await store.put("a/1", app)).toMatchObject({ status: "OK" });
      await store.change({ set_role: { name: "a", grants: [grant("a/", { read: true })] } }, root);
      expect(await store.put("a/1", app)).toMatchObject({ status: "PERMISSION_DENIED" });
      await store.change({ remove_user: "app" }, root);
      expect(await store.put("log/1", app)).toMatchObject({ status: "UNAUTHENTICATED" });
    });

    test("applies to the first request on a new leader", async () => {
      await store.stop();
      store = await SecuredServer.open(store.disk);
      let response;
      do {
        // Wait only one event-loop iteration; more would let the leader catch up.
        await new Promise((resolve) => void setImmediate(resolve));
        response = await store.put("a/1", connection());
      } while (response.reply?.outcome === Outcome.wrongLeader);
      expect(response.status).toBe("UNAUTHENTICATED");
    });

    test("applies even to the old state of a node that has just restarted", async () => {
      const other = await SecuredServer.start();
      await other.put("secret");
      const { raft, kvServer } = other.server;
      await raft.snapshot(kvServer.lastApplied, snapshotState(kvServer.machine));
      await other.user("root", { admin: true });
      await other.stop();
      const restarted = await SecuredServer.open(other.disk);
      const everything = { key: noBytes, end: endOfKeys };
      const response = await restarted.read({ stale: true, reads: [everything] }, connection());
      await restarted.stop();
      // The node either rejects the read at once, or applies its log first.
      expect(response.status).toBeOneOf(["UNAVAILABLE", "UNAUTHENTICATED"]);
    });

    test("applies to a restarted node that has left the change on disk", async () => {
      for (let i = 0; i < 3; i++) await store.put("x".repeat(1_000), root);
      await store.stop();
      store = await SecuredServer.open(store.disk, {}, { maxRecoveredBytes: 2_000 });
      const controller = new MprpcController();
      controller.origin = connection();
      const rejection = store.server.kvServer.access.authorizeAdmin("Status", controller);
      expect(rejection?.status).toBe(RpcStatus.UNAVAILABLE);
    });

    test("that a restarted node has yet to apply delays calls, which is not audited as a denial", async () => {
      await store.stop();
      store = await SecuredServer.open(store.disk);
      const controller = new MprpcController();
      controller.origin = connection();
      const rejection = store.server.kvServer.access.authorizeAdmin("Status", controller);
      expect(rejection?.status).toBe(RpcStatus.UNAVAILABLE);
      expect(store.audited).toEqual([]);
    });

    test("closes a watch before it sees another event", async () => {
      const watch = store.watch([prefixRange(bytes("a/"))], app);
      await store.put("a/1", root);
      await eventually("an event", async () => watch.events.length === 1);
      await store.change({ remove_role: "a" }, root);
      await store.put("a/2", root);
      expect(watch.ended).toBe(true);
      expect(watch.controller.status).toBe(RpcStatus.PERMISSION_DENIED);
      expect(watch.events).toHaveLength(1);
    });

    test("of a password invalidates logins with the old password", async () => {
      const secret = { user: "app", id: bytes("password") };
      await store.change({ add_secret: { ...secret, password: "old" } }, root);
      const old = await store.login("app", "old");
      await store.change({ add_secret: { user: "app", id: bytes("next"), password: "new" } }, root);
      expect(await store.put("a/1", old)).toMatchObject({ status: "UNAUTHENTICATED" });
      await expect(store.login("app", "old")).rejects.toThrow("wrong user or password");
      expect(await store.put("a/1", await store.login("app", "new"))).toMatchObject({
        status: "OK",
      });
      await expect(store.login("app", "newer")).rejects.toThrow("wrong user or password");
      // The token is still valid.
      expect(await store.put("a/1", app)).toMatchObject({ status: "OK" });
    });

    test("requires an administrator", async () => {
      for (const origin of [app, connection()]) {
        const change = await store.change({ set_user: { name: "app", admin: true } }, origin);
        expect(change.status).toMatch(/PERMISSION_DENIED|UNAUTHENTICATED/);
        const list = await store.call(AccessMethods.List, {}, origin);
        expect(list.reply).toBeNull();
      }
    });

    test("must leave an administrator who can log in", async () => {
      const wanted = { status: "FAILED_PRECONDITION" };
      expect(await store.change({ remove_user: "root" }, root)).toMatchObject(wanted);
      expect(await store.change({ set_user: { name: "root" } }, root)).toMatchObject(wanted);
      expect(await store.put("b/1", root)).toMatchObject({ status: "OK" });
    });

    test.each<[string, Change]>([
      ["a role that does not exist", { set_user: { name: "x", roles: ["none"] } }],
      ["a secret for an unknown user", { add_secret: { user: "x", password: "x" } }],
      ["a name with a line break", { set_user: { name: "x\ny" } }],
      ["a short token", { add_secret: { user: "app", password: "short", is_token: true } }],
      [
        "too many prefixes",
        { set_role: { name: "a", grants: Array.from({ length: 2000 }, () => ({})) } },
      ],
    ])("can't contain %s", async (_what, change) => {
      const { status } = await store.change(change, root);
      expect(status).toMatch(/FAILED_PRECONDITION|INVALID_ARGUMENT/);
    });
  });

  test("the user list contains no secrets", async () => {
    const { reply } = await store.call(AccessMethods.List, {}, root);
    const [first] = reply!.users;
    expect(first).toMatchObject({ name: "app", roles: ["a", "log", "see"] });
    expect(first!.secrets).toHaveLength(1);
    expect(first!.secrets[0]!.hash).toHaveLength(0);
  });

  test("the audit log counts every failed login, including throttled ones", async () => {
    const guess = (password: string) => store.login("app", password).catch(() => {});
    await Promise.all(Array.from({ length: 100 }, (_, i) => guess(`${i % 17}`)));
    await store.stop();
    const lines = store.audited as { method: string; count?: number }[];
    const counts = lines.filter(({ method }) => method === "Login").map(({ count }) => count ?? 1);
    expect(counts.reduce((sum, count) => sum + count)).toBe(100);
    store = await SecuredServer.start();
  });

  test("the audit log records user changes and denied requests, but no keys or secrets", async () => {
    await store.change({ set_role: { name: "new" } }, root);
    const probe = await store.call(kvServerRpcMethods.Get, {}, app);
    expect(probe.status).toBe("PERMISSION_DENIED");
    expect(JSON.stringify(store.audited)).not.toContain('"method":"Get"');
    await store.put("b/secret-key", app);
    await store.login("app", "secret-password").catch(() => {});
    await store.login("secret-name", "secret-password").catch(() => {});
    const lines = JSON.stringify(store.audited);
    expect(lines).toContain('"audit":"change","user":"root","peer":"test","method":"Change"');
    expect(lines).toContain('"audit":"denied","user":"app","peer":"test","method":"Write"');
    expect(lines).toContain('"audit":"login","user":"app"');
    expect(lines).not.toContain("secret-");
    expect(lines).not.toContain(getTestToken("app"));
  });
});

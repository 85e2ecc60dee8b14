import { afterEach, beforeEach, describe, expect, test } from "vitest";
import { snapshotState } from "../../../kvserver/state/stateSnapshot.js";
import { KeyValueMethods, kvServerRpcMethods } from "../../../proto/index.js";
import { OperationKind, Outcome } from "../../../proto/keyValue.js";
import type { CallOrigin } from "../../../rpc/mprpcController.js";
import { bytes } from "../../support/bytes.js";
import { connection, SecuredServer } from "./securedServer.js";

const { PutAppend } = kvServerRpcMethods;
const { OpenSession } = KeyValueMethods;
const clientId = bytes("client");
const key = bytes("log");

let store: SecuredServer;
let ada: CallOrigin;
let eve: CallOrigin;

beforeEach(async () => {
  store = await SecuredServer.start({ v1User: "ada" });
  await store.change({ set_role: { name: "all", grants: [{ read: true, write: true }] } });
  ada = await store.user("ada", { roles: ["all"] });
  eve = await store.user("eve", { roles: ["all"] });
});

afterEach(() => store.stop());

const enableAuth = (): Promise<CallOrigin> => store.user("root", { admin: true });
const open = (origin: CallOrigin) => store.call(OpenSession, { client_id: clientId }, origin);
const stored = (): string => Buffer.from(store.server.kvServer.machine.get(key) ?? []).toString();

/** Sends a request that also marks all earlier ones as finished. */
function write(kind: OperationKind, origin: CallOrigin, id: number, value: string) {
  const operations = [{ kind, key, value: bytes(value) }];
  return store.write({ clientId, requestId: id, firstUnfinished: id, operations }, origin);
}

const put = write.bind(null, OperationKind.put);
const append = write.bind(null, OperationKind.append);

function putAppend(origin: CallOrigin, id: number, value: string) {
  const request = { Op: bytes("Append"), Key: key, Value: bytes(value), ClientId: clientId };
  return store.call(PutAppend, { ...request, RequestId: id }, origin);
}

async function restartFromSnapshot(): Promise<void> {
  const { raft, kvServer } = store.server;
  await raft.snapshot(kvServer.lastApplied, snapshotState(kvServer.machine));
  await store.stop();
  store = await SecuredServer.open(store.disk, { v1User: "ada" });
  await store.server.waitForLeadership();
}

describe.each([
  ["put", put],
  ["append", append],
  ["PutAppend", putAppend],
])("%s", (_name, send) => {
  test("another user cannot suppress a write by using the same client ID", async () => {
    await enableAuth();
    await open(ada);
    await open(eve);
    await send(eve, 1_000, "e");
    await send(ada, 1, "a");
    expect(stored()).toMatch(/a$/);
  });

  test("a retry is deduplicated after access control is enabled or disabled", async () => {
    await open(ada);
    await send(ada, 1, "a");
    const root = await enableAuth();
    const { revision } = store.server.kvServer.machine.data;
    const first = await send(ada, 1, "a");
    await send(ada, 2, "b");
    await store.change({ remove_user: "root", allow_disable_auth: true }, root);
    const second = await send(ada, 2, "b");
    expect(JSON.stringify([first, second])).not.toContain(`"outcome":${Outcome.sessionExpired}`);
    expect(store.server.kvServer.machine.data.revision).toBe(revision + 1);
  });
});

test("a session keeps its owner in a snapshot", async () => {
  await enableAuth();
  await open(ada);
  await restartFromSnapshot();
  expect((await append(eve, 1_000, "e")).reply?.outcome).toBe(Outcome.sessionExpired);
  await append(ada, 1, "a");
  expect(stored()).toBe("a");
});

test("a session from before access control belongs to the first user who writes in it", async () => {
  await open(ada);
  await enableAuth();
  await append(ada, 1, "a");
  expect((await append(eve, 1_000, "e")).reply?.outcome).toBe(Outcome.sessionExpired);
  await append(ada, 2, "b");
  expect(stored()).toBe("ab");
});

test("a C++ clerk's retry resumes its own session, not one that another user has prepared", async () => {
  await enableAuth();
  const decoy = { ClientId: bytes("client#00000000000.000000"), RequestId: 1 };
  await store.call(PutAppend, { ...decoy, Op: bytes("Append"), Key: key, Value: bytes("a") }, eve);
  await putAppend(connection({ protocolVersion: 1 }), 1, "a");
  expect(stored()).toBe("aa");
  await restartFromSnapshot();
  await putAppend(connection({ protocolVersion: 1 }), 1, "a");
  expect(stored()).toBe("aa");
});

test("a user without write permission creates no session", async () => {
  await store.change({ set_role: { name: "see", grants: [{ read: true }] } });
  const reader = await store.user("reader", { roles: ["see"] });
  await enableAuth();
  const lease = bytes("lease");
  const { lastLogIndex } = store.server.raft.status();
  const read = { kind: OperationKind.read, read: { key } };
  for (const step of [{}, { compares: [{ key }] }, { operations: [read] }])
    expect((await store.write({ clientId, requestId: 1, ...step }, reader)).status).toBe("OK");
  const steps = [
    { operations: [{ kind: OperationKind.grant, lease, ttlMs: 1_000 }] },
    { otherwise: [{ kind: OperationKind.revoke, lease }] },
  ];
  const results = await Promise.all([
    ...steps.map((step) => store.write({ clientId, requestId: 1, ...step }, reader)),
    open(reader),
    putAppend(reader, 1, "r"),
  ]);
  expect(results.map(({ status }) => status)).toEqual(results.map(() => "PERMISSION_DENIED"));
  expect(store.server.kvServer.machine.sessionCount).toBe(0);
  expect(store.server.raft.status().lastLogIndex).toBe(lastLogIndex);
});

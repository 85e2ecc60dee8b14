/** Who can make the replicas work, and for how long its traces stay. */

import { afterAll, beforeAll, expect, it } from "vitest";
import { toPromise } from "../../../cluster/requestError.js";
import { OperationKind, Outcome } from "../../../proto/keyValue.js";
import { addUser, changeAccess, startSecured } from "../../support/access.js";
import { bytes } from "../../support/bytes.js";
import { type InProcessCluster } from "../../support/inProcessCluster.js";
import { StoreClient } from "./storeClient.js";

let cluster: InProcessCluster;
beforeAll(async () => {
  cluster = await startSecured(1);
  await addUser(cluster, "nobody", []);
  await addUser(cluster, "reader", [{ prefix: bytes(""), read: true }]);
  await addUser(cluster, "writer", [{ prefix: bytes("a"), read: true, write: true }]);
});
afterAll(() => cluster.close());

const connect = (user: string) => new StoreClient(cluster.node(0).server.store, user);
const grant = (id: string) => ({ kind: OperationKind.grant, lease: bytes(id), ttlMs: 9e12 });

it.each(["nobody", "reader"])("%s can't add work or lasting state to the log", async (user) => {
  const { raft } = cluster.node(0);
  const client = connect(user);
  const before = raft.status().lastLogIndex;
  for (const operation of [grant("x"), { kind: OperationKind.revoke, lease: bytes("x") }]) {
    const nested = { kind: OperationKind.txn, txn: { operations: [operation] } };
    for (const txn of [
      { compares: [{ key: bytes("a"), end: bytes("z") }], operations: [operation] },
      { operations: [operation, operation] },
      { operations: [grant("x")] },
      { otherwise: [operation] },
      { operations: [nested] },
    ])
      await expect(client.txn(txn)).rejects.toMatchObject({ reason: "denied" });
  }
  expect(raft.status().lastLogIndex).toBe(before);
});

it.each([
  ["nobody", "rejected"],
  ["reader", "fulfilled"],
])("the session of an election observer is, for %s, %s", async (user, status) => {
  const client = connect(user);
  const renewal = { leases: [bytes("x")], queryOnly: false };
  const results = await Promise.allSettled([
    client.txn({ operations: [{ ...grant("x"), ttlMs: 60_000 }] }),
    toPromise((done) =>
      cluster.node(0).server.store.keepAlive(renewal, client.controller, {}, done),
    ),
    client.txn({ operations: [{ kind: OperationKind.revoke, lease: bytes("x") }] }),
  ]);
  expect(results).toMatchObject([{ status }, { status }, { status }]);
});

it("removing a user frees its empty leases, and deletes no key", async () => {
  const root = connect("root");
  const put = { kind: OperationKind.put, key: bytes("a"), value: bytes("1"), lease: bytes("used") };
  await connect("writer").txn({ operations: [grant("empty"), grant("used"), put] });
  await root.txn({ operations: [grant("other")] });
  await changeAccess(cluster, { remove_user: "writer" });
  const outcomes = [];
  for (const id of ["empty", "used", "other"])
    outcomes.push((await root.txn({ operations: [grant(id)] })).outcome);
  expect(outcomes).toEqual([Outcome.ok, Outcome.leaseExists, Outcome.leaseExists]);
  expect(await root.get("a")).toBe("1");
});

it("the default limits bound a small request that copies a large value many times", async () => {
  const [root, key] = [connect("root"), bytes("large")];
  await root.txn({
    operations: [{ kind: OperationKind.put, key, value: Buffer.alloc(3_000_000) }],
  });
  for (const operation of [
    { kind: OperationKind.put, key, keepValue: true },
    { kind: OperationKind.read, read: { key } },
  ]) {
    const operations = [grant("large"), ...Array.from({ length: 1_000 }, () => operation)];
    expect((await root.txn({ operations })).outcome).toBe(Outcome.resultTooLarge);
  }
});

import { expect, test } from "vitest";
import { etcdserverpb } from "../../../../kvserver/api/etcd/gen/messages.js";
import {
  ClusterDescriptor,
  ElectionDescriptor,
  KVDescriptor,
  LeaseDescriptor,
  LockDescriptor,
  MaintenanceDescriptor,
} from "../../../../kvserver/api/etcd/gen/services.js";
import { Relation, Target } from "../../../../proto/keyValue.js";
import { HealthDescriptor } from "../../../../rpc/services/gen/services.js";
import { RpcStatus } from "../../../../rpc/status.js";
import type { Caller, Outcome } from "./caller.js";
import { shareEtcdPorts } from "./etcdPorts.js";

const maxDataBytes = 10_000;
const ports = shareEtcdPorts(1, { maxDataBytes });

const call: Caller["call"] = (...request) => ports.callers[0]!.call(...request);

test("Status reports a size and the quota for an empty store", async () => {
  expect(await call(MaintenanceDescriptor, "Status", {})).toMatchObject({
    reply: { dbSize: 4096, dbSizeInUse: 4096, dbSizeQuota: maxDataBytes, downgradeInfo: {} },
  });
});

test("LeaseLeases lists the leases that exist, including those of Clerks", async () => {
  await ports.cluster.clerk().lease();
  for (const ID of [1n, 2n]) await call(LeaseDescriptor, "LeaseGrant", { ID, TTL: 1000n });
  await call(LeaseDescriptor, "LeaseRevoke", { ID: 1n });
  const response = await call(LeaseDescriptor, "LeaseLeases", {});
  expect(response).toHaveProperty("reply.leases", [{ ID: expect.any(Number) }, { ID: 2 }]);
});

test.each<object>([
  { target: Target.number },
  { result: Relation.lessOrEqual },
  { result: Relation.greaterOrEqual },
])("Txn rejects the comparison %j, which only the native API has", async (fields) => {
  const txn = { compare: [{ key: Buffer.from("n"), ...fields }] };
  for (const request of [txn, { failure: [{ request_txn: txn }] }])
    expect(await call(KVDescriptor, "Txn", request)).toMatchObject({
      status: RpcStatus.INVALID_ARGUMENT,
    });
});

test("the gRPC health service reports that the node is serving", async () => {
  expect(await call(HealthDescriptor, "Check", {})).toEqual({ reply: { status: 1 } });
});

test("HashKV reports the revision that it hashed and the last compaction", async () => {
  const put = await call(KVDescriptor, "Put", { key: Buffer.from("hashed") });
  const { revision } = (put as { reply: { header: { revision: number } } }).reply.header;
  await call(KVDescriptor, "DeleteRange", { key: Buffer.from("hashed") });
  const hash = (at: number) => call(MaintenanceDescriptor, "HashKV", { revision: BigInt(at) });
  const latest = { hash_revision: revision + 1, compact_revision: -1 };
  expect(await hash(0)).toMatchObject({ reply: latest });
  await call(KVDescriptor, "Compact", { revision: BigInt(revision) });
  const past = { hash_revision: revision, compact_revision: revision };
  expect(await hash(revision)).toMatchObject({ reply: past });
});

test("Defragment succeeds as a no-op", async () => {
  expect(await call(MaintenanceDescriptor, "Defragment", {})).toEqual({ reply: {} });
});

test("the NOSPACE alarm is active while the store is full", async () => {
  const alarms = (): Promise<Outcome> => call(MaintenanceDescriptor, "Alarm", {});
  const putAnother = (): Promise<Outcome> => call(KVDescriptor, "Put", { key: Buffer.from("b") });
  const key = Buffer.from("a");
  const header = { revision: expect.any(Number) as number };
  expect(await alarms()).toEqual({ reply: { header } });
  await call(KVDescriptor, "Put", { key, value: Buffer.alloc(maxDataBytes) });
  expect(await putAnother()).toEqual({
    status: RpcStatus.RESOURCE_EXHAUSTED,
    text: "etcdserver: mvcc: database space exceeded",
  });
  const alarm = etcdserverpb.AlarmType.NOSPACE;
  expect(await alarms()).toEqual({ reply: { header, alarms: [{ memberID: 1, alarm }] } });
  await call(KVDescriptor, "DeleteRange", { key });
  expect(await alarms()).toEqual({ reply: { header } });
  expect(await putAnother()).toHaveProperty("reply");
});

test("locks and elections work on a full store", async () => {
  const [key, name, lock] = [Buffer.from("large"), Buffer.from("job"), Buffer.from("other")];
  await call(KVDescriptor, "Put", { key, value: Buffer.alloc(maxDataBytes) });
  expect(await call(LeaseDescriptor, "LeaseGrant", { ID: 7n, TTL: 1000n })).toHaveProperty("reply");
  expect(await call(LockDescriptor, "Lock", { name, lease: 7n })).toHaveProperty("reply");
  const candidate = { name: Buffer.from("boss"), lease: 7n, value: name };
  expect(await call(ElectionDescriptor, "Campaign", candidate)).toHaveProperty("reply");
  // The transaction that etcd's client libraries use for a mutex.
  const { CREATE } = etcdserverpb.Compare.CompareTarget;
  const txn = {
    compare: [{ key: lock, target: CREATE, create_revision: 0n }],
    success: [{ request_put: { key: lock, lease: 7n } }],
    failure: [{ request_range: { key: lock } }],
  };
  expect(await call(KVDescriptor, "Txn", txn)).toHaveProperty("reply.succeeded", true);
  expect(await call(LeaseDescriptor, "LeaseRevoke", { ID: 7n })).toHaveProperty("reply");
  await call(KVDescriptor, "DeleteRange", { key });
});

test("the last voter can't be removed", async () => {
  expect(await call(ClusterDescriptor, "MemberRemove", { ID: 1n })).toEqual({
    status: RpcStatus.FAILED_PRECONDITION,
    text: "etcdserver: re-configuration failed due to not enough started members",
  });
});

test("Downgrade is rejected as UNIMPLEMENTED", async () => {
  expect(await call(MaintenanceDescriptor, "Downgrade", {})).toEqual({
    status: RpcStatus.UNIMPLEMENTED,
    text: expect.stringContaining('"npx mprpc-raft docs upgrading"') as string,
  });
});

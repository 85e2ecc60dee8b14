import { expect, test } from "vitest";
import { etcdserverpb } from "../../../../kvserver/api/etcd/gen/messages.js";
import {
  KVDescriptor,
  LeaseDescriptor,
  MaintenanceDescriptor,
} from "../../../../kvserver/api/etcd/gen/services.js";
import { RpcStatus } from "../../../../rpc/status.js";
import type { Caller, Outcome } from "./caller.js";
import { shareEtcdPorts } from "./etcdPorts.js";

const { NONE, NOSPACE, CORRUPT } = etcdserverpb.AlarmType;
const { ACTIVATE, DEACTIVATE } = etcdserverpb.AlarmRequest.AlarmAction;

const ports = shareEtcdPorts(3, { snapshotLogBytes: 1 });
const key = Buffer.from("key");
const noSpace = { status: 8, text: "etcdserver: mvcc: database space exceeded" };
const corrupt = { status: RpcStatus.DATA_LOSS, text: "etcdserver: corrupt cluster" };

const call: Caller["call"] = (...request) => ports.callers[1]!.call(...request);
const put = (): Promise<Outcome> => call(KVDescriptor, "Put", { key });

async function callAlarm(request: object, node = 1): Promise<unknown> {
  const outcome = await ports.callers[node]!.call(MaintenanceDescriptor, "Alarm", request);
  expect(outcome).toHaveProperty("reply.header.revision");
  return (outcome as { reply: { alarms?: unknown } }).reply.alarms ?? [];
}

test("NOSPACE rejects puts and lease grants on all nodes until it is cleared", async () => {
  const [request, listed] = [
    { memberID: 123n, alarm: NOSPACE },
    [{ memberID: 123, alarm: NOSPACE }],
  ];
  await put();
  for (const node of [0, 1])
    expect(await callAlarm({ ...request, action: ACTIVATE }, node)).toEqual(listed);
  expect(await callAlarm({}, 2)).toEqual(listed);
  expect(await callAlarm({ alarm: CORRUPT })).toEqual([]);
  const status = await call(MaintenanceDescriptor, "Status", {});
  expect(status).toHaveProperty("reply.errors", ["memberID:123 alarm:NOSPACE"]);
  expect(await put()).toEqual(noSpace);
  expect(await call(LeaseDescriptor, "LeaseGrant", { TTL: 10n })).toEqual(noSpace);
  await expect(ports.cluster.clerk().put("a", "1")).rejects.toMatchObject({
    code: "STORE_FULL",
    message: expect.stringContaining("etcdctl alarm disarm") as string,
  });
  expect(await call(KVDescriptor, "DeleteRange", { key })).toHaveProperty("reply.deleted", 1);

  expect(await callAlarm({ ...request, memberID: 1n, action: DEACTIVATE })).toEqual([]);
  expect(await put()).toEqual(noSpace);
  expect(await callAlarm({ ...request, action: DEACTIVATE })).toEqual(listed);
  expect(await callAlarm({}, 2)).toEqual([]);
  expect(await put()).toHaveProperty("reply");
});

test("CORRUPT rejects all writes but no reads, also after a restart", async () => {
  const request = { memberID: 2n ** 64n - 1n, alarm: CORRUPT };
  await callAlarm({ ...request, action: ACTIVATE });
  await ports.cluster.restartAll();
  await expect.poll(put, { timeout: 60_000 }).toEqual(corrupt);
  expect(await call(KVDescriptor, "DeleteRange", { key })).toEqual(corrupt);
  await expect(ports.cluster.clerk().put("a", "1")).rejects.toMatchObject({
    code: "CORRUPT",
    mayHaveHappened: false,
  });
  expect(await call(KVDescriptor, "Range", { key })).toHaveProperty("reply.count", 1);
  const health = await fetch(`http://${ports.cluster.etcdAddresses[1]}/health`);
  expect(await health.json()).toEqual({ health: "false", reason: "ALARM CORRUPT" });
  expect(await ports.cluster.status()).toMatchObject({ alarm: "CORRUPT" });
  expect(await callAlarm({ ...request, action: DEACTIVATE })).toHaveLength(1);
  expect(await put()).toHaveProperty("reply");
});

test("an alarm without a known type is not raised", async () => {
  expect(await callAlarm({ alarm: NONE, action: ACTIVATE })).toEqual([]);
  const unknown = await call(MaintenanceDescriptor, "Alarm", { alarm: 9, action: ACTIVATE });
  expect(unknown).toHaveProperty("status", RpcStatus.INVALID_ARGUMENT);
  expect(await callAlarm({})).toEqual([]);
});

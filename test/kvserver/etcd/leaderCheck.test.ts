import { expect, test } from "vitest";
import { KVDescriptor, WatchDescriptor } from "../../../kvserver/api/etcd/gen/services.js";
import { eventually } from "../../support/eventually.js";
import { shareEtcdPorts } from "./etcdPorts.js";

const ports = shareEtcdPorts();

test("a node without a leader rejects clients that require one", async () => {
  const caller = ports.callers[0]!;
  const read = { key: Buffer.from("a"), serializable: true };
  caller.requiresLeader = true;
  expect(await caller.call(KVDescriptor, "Range", read)).toHaveProperty("reply");
  const watch = caller.stream(WatchDescriptor, "Watch");
  watch.send({ create_request: { key: read.key } });
  expect(await watch.next()).toMatchObject({ created: true });

  await Promise.all([ports.cluster.stop(1), ports.cluster.stop(2)]);
  const rejected = { status: 14, text: "etcdserver: no leader" };
  await eventually("the node to reject a read", async () => {
    const outcome = await caller.call(KVDescriptor, "Range", read);
    return JSON.stringify(outcome) === JSON.stringify(rejected);
  });
  await expect(watch.next()).rejects.toThrow(rejected.text);
  caller.requiresLeader = false;
  expect(await caller.call(KVDescriptor, "Range", read)).toHaveProperty("reply");
});

import { expect, test } from "vitest";
import {
  KVDescriptor,
  LeaseDescriptor,
  WatchDescriptor,
} from "../../../../kvserver/api/etcd/gen/services.js";
import { eventually, waitTimeoutMs } from "../../../support/eventually.js";
import { closeAfterTest, startNodes } from "../../../support/fixtures.js";
import { quickElections } from "../../../support/inProcessCluster.js";
import { Caller } from "./caller.js";
import { shareEtcdPorts } from "./etcdPorts.js";

const ports = shareEtcdPorts(3, quickElections);

test("calls and streams that require a leader outlast an election", async () => {
  // The grace period grows with the election timeout. The default of 3 s is too short for a busy machine.
  const settings = { requestTimeoutMs: waitTimeoutMs };
  const cluster = await startNodes(3, settings, { etcd: true });
  const old = await cluster.leader();
  const [id, other] = [(old + 1) % 3, (old + 2) % 3];
  const caller = closeAfterTest(new Caller(cluster.etcdAddresses[id]!));
  const key = Buffer.from("elected");
  caller.requiresLeader = true;
  const watches = [caller.stream(WatchDescriptor, "Watch")];
  watches[0]!.send({ create_request: { key } });
  expect(await watches[0]!.next()).toMatchObject({ created: true });

  // The election cannot end before the calls have arrived.
  cluster.cutOffRaft(other);
  await cluster.crash(old);
  await eventually(
    "the loss of the leader",
    async () => cluster.node(id).raft.leaderId === undefined,
  );
  watches.push(caller.stream(WatchDescriptor, "Watch"));
  watches[1]!.send({ create_request: { key, start_revision: 1n } });
  const put = caller.call(KVDescriptor, "Put", { key });
  caller.requiresLeader = false;
  await caller.call(KVDescriptor, "Range", { key, serializable: true });
  cluster.reconnect();

  expect(await put).toHaveProperty("reply");
  expect(await watches[1]!.next()).toMatchObject({ created: true });
  for (const watch of watches) {
    expect(await watch.next()).toHaveProperty("events");
    watch.cancel();
  }
});

test("a node without a leader rejects clients that require one", async () => {
  const caller = ports.callers[0]!;
  const read = { key: Buffer.from("a"), serializable: true };
  caller.requiresLeader = true;
  expect(await caller.call(KVDescriptor, "Range", read)).toHaveProperty("reply");
  const watch = caller.stream(WatchDescriptor, "Watch");
  watch.send({ create_request: { key: read.key } });
  expect(await watch.next()).toMatchObject({ created: true });
  const idle = [
    caller.stream(WatchDescriptor, "Watch"),
    caller.stream(LeaseDescriptor, "LeaseKeepAlive"),
  ];
  const ended = Promise.all([watch, ...idle].map((each) => each.next().catch(String)));

  await Promise.all([ports.cluster.stop(1), ports.cluster.stop(2)]);
  const rejected = { status: 14, text: "etcdserver: no leader" };
  await eventually("the node to reject a read", async () => {
    const outcome = await caller.call(KVDescriptor, "Range", read);
    return JSON.stringify(outcome) === JSON.stringify(rejected);
  });
  for (const error of await ended) expect(error).toContain(rejected.text);
  caller.requiresLeader = false;
  expect(await caller.call(KVDescriptor, "Range", read)).toHaveProperty("reply");
});

import { expect, test } from "vitest";
import {
  AuthDescriptor,
  ClusterDescriptor,
  KVDescriptor,
  MaintenanceDescriptor,
} from "../../../../kvserver/api/etcd/gen/services.js";
import { eventually } from "../../../support/eventually.js";
import type { Outcome } from "./caller.js";
import { shareEtcdPorts } from "./etcdPorts.js";

/** Node 0 is the initial leader. An etcd member ID is the node ID plus 1. */
const ports = shareEtcdPorts(3);

const peerURLs = ["http://127.0.0.1:1"];
const notFound = { status: 5, text: "etcdserver: member not found" };

function sendRequest(method: string, request: object): Promise<Outcome> {
  return ports.callers[0]!.call(ClusterDescriptor, method, request);
}

function moveLeader(at: number, targetID: bigint): Promise<Outcome> {
  return ports.callers[at]!.call(MaintenanceDescriptor, "MoveLeader", { targetID });
}

test("clients are not directed to a new member that has not started", async () => {
  const added = { ID: 4, peerURLs, isLearner: true };
  const response = await sendRequest("MemberAdd", { peerURLs, isLearner: true });
  expect(response).toMatchObject({ reply: { member: added } });
  const { reply } = (await sendRequest("MemberList", {})) as { reply: { members: object[] } };
  const started = [0, 1, 2].map((id) => expect.objectContaining({ name: `node${id}` }));
  expect(reply.members).toEqual([...started, added]);
});

test("MemberAdd and MemberUpdate reject URLs that are invalid or in use", async () => {
  const exists = { status: 9, text: "etcdserver: Peer URLs already exists" };
  const invalid = { status: 3, text: "etcdserver: given member URLs are invalid" };
  for (const method of ["MemberAdd", "MemberUpdate"]) {
    expect(await sendRequest(method, { ID: 1n, peerURLs })).toEqual(exists);
    expect(await sendRequest(method, { ID: 1n, peerURLs: ["127.0.0.1:2"] })).toEqual(invalid);
  }
});

test("MemberUpdate changes the URLs of a member that has not started", async () => {
  const moved = { ID: 4, peerURLs: ["http://127.0.0.1:2"], isLearner: true };
  const updated = await sendRequest("MemberUpdate", { ID: 4n, peerURLs: moved.peerURLs });
  expect(updated).toHaveProperty("reply.members.3", moved);
  expect(await sendRequest("MemberList", { linearizable: true })).toEqual(updated);
});

test("MemberPromote is rejected for a voter, and for a learner that has not caught up", async () => {
  const text = "etcdserver: can only promote a learner member";
  expect(await sendRequest("MemberPromote", { ID: 2n })).toEqual({ status: 9, text });
  const notReady = { status: 9, text: `${text} which is in sync with leader` };
  expect(await sendRequest("MemberPromote", { ID: 4n })).toEqual(notReady);
  expect(await sendRequest("MemberPromote", { ID: 9n })).toEqual(notFound);
});

test("MemberPromote responds once the learner is a voter", async () => {
  const { raft } = ports.cluster.node(0);
  const members = raft.members.members.map((member) =>
    member.id === 2 ? { ...member, role: "learner" as const } : member,
  );
  raft.changeMembers({ ...raft.members, members });
  await eventually("node 2 to report that it is a learner", async () => {
    const outcome = await ports.callers[2]!.call(MaintenanceDescriptor, "Status", {});
    return "isLearner" in (outcome as { reply: object }).reply;
  });
  const promoted = await sendRequest("MemberPromote", { ID: 3n });
  expect(promoted).toHaveProperty("reply.members.2.name", "node2");
  expect(promoted).not.toHaveProperty("reply.members.2.isLearner");
});

test("MoveLeader is rejected on a follower and for a non-voting target", async () => {
  expect(await moveLeader(1, 3n)).toEqual({ status: 9, text: "etcdserver: not leader" });
  const badTarget = { status: 9, text: "etcdserver: bad leader transferee" };
  for (const target of [4n, 0n]) expect(await moveLeader(0, target)).toEqual(badTarget);
});

test("MemberRemove returns the remaining members", async () => {
  const members = [{ ID: 1 }, { ID: 2 }, { ID: 3 }];
  expect(await sendRequest("MemberRemove", { ID: 4n })).toMatchObject({ reply: { members } });
  expect(await sendRequest("MemberRemove", { ID: 4n })).toEqual(notFound);
});

test("MoveLeader to the leader itself succeeds", async () => {
  expect(await moveLeader(0, 1n)).toHaveProperty("reply");
});

test("MoveLeader returns only once the target is the leader", async () => {
  const caller = ports.callers[0]!;
  // Node 1 can't take over until it has this write.
  ports.cluster.cutOff(1);
  await caller.call(KVDescriptor, "Put", { key: Buffer.from("key") });
  const moved = moveLeader(0, 2n);
  // Barrier: this call goes through the same initial steps as MoveLeader.
  const later = caller.call(AuthDescriptor, "RoleList", {}).then(() => "still waiting");
  expect(await Promise.race([moved, later])).toBe("still waiting");
  ports.cluster.reconnect();
  expect(await moved).toHaveProperty("reply");
  expect(await caller.call(MaintenanceDescriptor, "Status", {})).toHaveProperty("reply.leader", 2);
});

test("MemberRemove does not list the voter that it has removed", async () => {
  const removed = await sendRequest("MemberRemove", { ID: 3n });
  expect(removed).toMatchObject({ reply: { members: [{ ID: 1 }, { ID: 2 }] } });
});

import { expect, test } from "vitest";
import {
  AuthDescriptor,
  ClusterDescriptor,
  KVDescriptor,
  MaintenanceDescriptor,
} from "../../../kvserver/api/etcd/gen/services.js";
import type { Outcome } from "./caller.js";
import { shareEtcdPorts } from "./etcdPorts.js";
import { steadyLeader } from "../../support/inProcessCluster.js";

/** Node 0 is the initial leader. An etcd member ID is the node ID plus 1. */
const ports = shareEtcdPorts(3, steadyLeader);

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

test("MemberPromote promotes a learner once it has caught up", async () => {
  const clerk = ports.cluster.clerk({ attemptTimeoutMs: 60_000 });
  const learner = async (): Promise<unknown> => (await clerk.members.list()).members[3];
  expect(await learner()).toMatchObject({ role: "learner", becomesVoter: false });
  expect(await sendRequest("MemberPromote", { ID: 4n })).toHaveProperty("reply");
  expect(await learner()).toMatchObject({ role: "learner", becomesVoter: true });
  expect(await sendRequest("MemberPromote", { ID: 9n })).toEqual(notFound);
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

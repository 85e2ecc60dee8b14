/** Tests join requests on a leader that cannot append yet or was just elected. */

import { beforeEach, expect, test } from "vitest";
import { KvServer } from "../../../kvserver/kvServer.js";
import { realEnvironment } from "../../../lib/environment.js";
import { mprpc } from "../../../proto/index.js";
import { MprpcController } from "../../../rpc/mprpcController.js";
import { eventually } from "../../support/eventually.js";
import { closeAfterTest } from "../../support/fixtures.js";
import { createNodeIdentity } from "../../support/nodeIdentity.js";
import { RaftDrivers, type RaftNode } from "../../support/raftDrivers.js";

type Reply = mprpc.cluster.v1.AddMemberReply.$Properties;

let cluster: RaftDrivers;

beforeEach(async () => {
  cluster = closeAfterTest(new RaftDrivers(3));
  cluster.knownVersions.fill(2);
  await cluster.startAll();
  await eventually("the membership entry", async () =>
    cluster.running().every(({ raft }) => raft.committedMembers.index > 0),
  );
});

/** Sends a join request. Repeated calls send an identical request. */
function join(server: KvServer): Promise<Reply> {
  const request = { addresses: ["new:1"] };
  const controller = new MprpcController();
  controller.origin = { protocolVersion: 2, peer: "test", principal: createNodeIdentity(-1) };
  return server.cluster.AddMember(mprpc.cluster.v1.AddMemberRequest.create(request), controller);
}

function followersOf(leader: RaftNode): RaftNode[] {
  return cluster.running().filter((node) => node !== leader);
}

// An early response would let the next leader assign the same ID to another node, so two nodes would vote under one ID.
test("a retried request gets no response until the original is committed", async () => {
  const leader = await cluster.leaderNode();
  const { raft, persister } = leader;
  const disks = followersOf(leader).map(({ raft: { id } }) => cluster.disks[id]!);
  // Each poll of the log advances the clock by a second, and the disks recover after a minute.
  let polls = 0;
  const server = new KvServer({
    raft,
    persister,
    environment: {
      ...realEnvironment,
      now: () => polls * 1_000,
      setTimer(ms, task) {
        if (++polls === 60) for (const disk of disks) disk.resume();
        return realEnvironment.setTimer(ms, task);
      },
    },
  });
  for (const disk of disks) disk.stall();
  const first = join(server);
  await eventually("the request to be logged", async () => raft.members.nextId === 4);
  const { id } = await join(server);
  expect(raft.committedMembers.members.map((member) => member.id)).toContain(id);
  expect((await first).id).toBe(id);
  await server.stop();
});

test("a newly elected leader adds the node as soon as it can", async () => {
  const old = await cluster.leaderNode();
  const [next] = followersOf(old);
  const { raft, persister } = next!;
  const server = new KvServer({ raft, persister });
  const joined = new Promise<Reply>((resolve, reject) => {
    raft.onSoftState = ({ role }) => void (role === "leader" && join(server).then(resolve, reject));
  });
  old.raft.transferLeadership(raft.id);
  expect((await joined).id).toBe(3);
  await server.stop();
});

// A joining node treats any other status as fatal and exits.
test("a leader that is transferring leadership asks the node to retry", async () => {
  const leader = await cluster.leaderNode();
  const { raft, persister } = leader;
  const [next] = followersOf(leader);
  const server = new KvServer({ raft, persister });
  // The target is unreachable, so the transfer stays pending.
  cluster.cutOff(next!.raft.id);
  expect(raft.transferLeadership(next!.raft.id)).toBe(true);
  await expect(join(server)).rejects.toMatchObject({
    code: "UNAVAILABLE",
    message: "the leader is temporarily not accepting writes: try again soon",
  });
  await server.stop();
});

import { expect, test } from "vitest";
import { nativeVersion } from "../../raft/core/clusterVersions.js";
import type { Member } from "../../raft/core/index.js";
import { eventually } from "../support/eventually.js";
import { closeAfterTest } from "../support/fixtures.js";
import { RaftDrivers, takeSnapshot, type RaftNode } from "../support/raftDrivers.js";

let cluster: RaftDrivers;

/** Starts `size` nodes and waits until the membership is recorded in the log. */
async function startCluster(size: number, spare: number): Promise<void> {
  cluster = closeAfterTest(new RaftDrivers(size, {}, spare));
  cluster.knownVersions.fill(nativeVersion);
  await cluster.startAll();
  await cluster.commit("first");
  await eventually("the membership entry", async () =>
    cluster.running().every(({ raft }) => raft.committedMembers.index > 0),
  );
}

const voter = (id: number): Member => ({ id, role: "voter", addresses: [] });
const newcomer = (id: number): Member => ({ ...voter(id), role: "learner", becomesVoter: true });

/** Retries the change until a leader accepts it, then waits for it to complete. */
async function change(to: readonly Member[], expected = to.map(({ id }) => id)): Promise<void> {
  await eventually("the change to start", async () => {
    const leader = cluster.currentLeader();
    if (leader === undefined) return false;
    const next = { ...leader.raft.members, members: to };
    return typeof leader.raft.changeMembers(next) === "number";
  });
  await eventually(`${expected.join()} vote`, async () => {
    const members = cluster.currentLeader()?.raft.committedMembers;
    if (members === undefined || members.oldVoters.length > 0) return false;
    const voters = members.members.filter(({ role }) => role === "voter");
    return voters.length === expected.length && voters.every(({ id }) => expected.includes(id));
  });
}

/** Waits until all these nodes have applied the same commands. */
async function allHave(nodes: readonly (RaftNode | null)[], command: string): Promise<void> {
  await eventually(`${command} on each node`, async () =>
    nodes.every((node) => node?.applied.includes(command)),
  );
}

test("a new node gets all entries, becomes a voter, and replaces the leader", async () => {
  await startCluster(3, 1);
  const joined = await cluster.launch(3);
  const leaving = (await cluster.leaderNode()).raft.id;
  const stay = [0, 1, 2].filter((id) => id !== leaving);
  const members = [voter(0), voter(1), voter(2), { ...newcomer(3), replaces: leaving }];
  await change(members, [...stay, 3]);
  await cluster.stop(leaving);
  await cluster.commit("second");
  await allHave([joined, ...stay.map((id) => cluster.node(id))], "second");
  expect(joined.applied).toEqual(["first", "second"]);
});

test("a cluster shrinks to one node and grows again", async () => {
  await startCluster(3, 2);
  await change([voter(1)]);
  await cluster.stop(0);
  await cluster.stop(2);
  await cluster.commit("alone");
  const joined = await Promise.all([cluster.launch(3), cluster.launch(4)]);
  await change([voter(1), newcomer(3), newcomer(4)]);
  await allHave(joined, "alone");
  await cluster.stop(1);
  await cluster.commit("without it");
});

test("a snapshot delivers the membership to a node that was down", async () => {
  await startCluster(3, 1);
  const away = (await cluster.leaderNode()).raft.id === 0 ? 1 : 0;
  await cluster.stop(away);
  await cluster.start(3);
  await change([voter(0), voter(1), voter(2), newcomer(3)], [0, 1, 2, 3]);
  await cluster.commit("second");
  expect(await takeSnapshot(await cluster.leaderNode())).toBe(true);
  const late = await cluster.launch(away);
  await allHave([late], "second");
  expect(late.installed).toBe(1);
  expect(late.raft.members.members.map(({ id }) => id)).toEqual([0, 1, 2, 3]);
  await cluster.stop(away);
  const { snapshot } = (await cluster.launch(away)).persister.recovered;
  expect(snapshot?.members?.members).toHaveLength(4);
});

test("a change is rejected while another is in progress, and on non-leaders", async () => {
  await startCluster(3, 0);
  const { raft } = await cluster.leaderNode();
  const { members } = raft;
  expect(raft.changeMembers(members)).toBeTypeOf("number");
  expect(raft.changeMembers(members)).toHaveProperty(
    "message",
    expect.stringMatching("another membership change"),
  );
  const follower = cluster.running().find((node) => node.raft !== raft)!;
  expect(follower.raft.changeMembers(members)).toHaveProperty(
    "message",
    `this node is not the leader (the leader is node ${raft.id})`,
  );
});

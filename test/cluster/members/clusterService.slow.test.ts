import { expect, test } from "vitest";
import { atLeader, membersAt } from "../../support/clusterCalls.js";
import { startNodes } from "../../support/fixtures.js";

/** `Member.Role.LEAVING` */
const leaving = 2;

test("a C++-compatible cluster rejects membership changes with an explanation", async () => {
  const cluster = await startNodes(3, { commandCodec: "boost" });
  const why = "membership changes are not supported in C++-compatible mode";
  const removal = atLeader(cluster.nodes, (stub) => stub.RemoveMember({ id: 1, force: true }));
  await expect(removal).rejects.toMatchObject({ code: "FAILED_PRECONDITION", message: why });
});

test("concurrent membership changes are serialized", async () => {
  const cluster = await startNodes(1);
  const addresses = ["127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"];
  const added = await Promise.all(
    addresses.map((address) =>
      atLeader(cluster.nodes, (stub) => stub.AddMember({ addresses: [address] })),
    ),
  );
  expect(added.map(({ id }) => id).toSorted((a, b) => a - b)).toEqual([1, 2, 3]);
  const { members } = await atLeader(cluster.nodes, (stub) => stub.ListMembers({}));
  expect(members).toHaveLength(4);
});

test("no leader returns a member list older than an acknowledged change", async () => {
  const cluster = await startNodes(5);
  for (let left = 5; left > 2; left--) {
    const { leader } = await membersAt(cluster.nodes);
    const id = leader!;
    await atLeader(cluster.nodes, (stub) => stub.RemoveMember({ id }));
    const { members } = await membersAt(cluster.nodes);
    const removed = members.find((member) => member.id === id);
    expect([undefined, leaving]).toContain(removed?.role);
  }
});

test("a follower passes on the leader's error", async () => {
  const cluster = await startNodes(3);
  const { leader } = await membersAt(cluster.nodes);
  const followers = cluster.nodes.filter((_, id) => id !== leader);
  await expect(atLeader(followers, (stub) => stub.PromoteMember({ id: 9 }))).rejects.toMatchObject({
    code: "NOT_FOUND",
    message: "node 9 is not a member",
  });
});

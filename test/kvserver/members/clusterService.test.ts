import { afterEach, expect, test } from "vitest";
import { atLeader, membersAt } from "../../support/clusterCalls.js";
import { KvCluster } from "../../support/kvCluster.js";

/** `Member.Role.LEAVING` */
const leaving = 2;

let cluster: KvCluster;

afterEach(() => cluster.stop());

test("a cluster that may have C++ nodes changes no members, and says why", async () => {
  cluster = await KvCluster.start(3, ["commandCodec=boost"]);
  const why = "the members can't change while the cluster is in C++-compatible mode";
  const removal = atLeader(cluster.addresses, (stub) => stub.RemoveMember({ id: 1, force: true }));
  await expect(removal).rejects.toMatchObject({ code: "FAILED_PRECONDITION", message: why });
});

test("changes that are asked for at the same time are made one after the other", async () => {
  cluster = await KvCluster.start(1);
  const addresses = ["127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"];
  const added = await Promise.all(
    addresses.map((address) =>
      atLeader(cluster.addresses, (stub) => stub.AddMember({ addresses: [address] })),
    ),
  );
  expect(added.map(({ id }) => id).toSorted((a, b) => a - b)).toEqual([1, 2, 3]);
  const { members } = await atLeader(cluster.addresses, (stub) => stub.ListMembers({}));
  expect(members).toHaveLength(4);
});

test("no leader shows members as they were before a change that was answered", async () => {
  cluster = await KvCluster.start(5);
  for (let left = 5; left > 2; left--) {
    const { leader } = await membersAt(cluster.addresses);
    const id = leader - 1;
    await atLeader(cluster.addresses, (stub) => stub.RemoveMember({ id }));
    const { members } = await membersAt(cluster.addresses);
    const removed = members.find((member) => (member.id ?? 0) === id);
    expect([undefined, leaving]).toContain(removed?.role);
  }
});

import { beforeEach, expect, test } from "vitest";
import { Clerk } from "../../../clerk/index.js";
import type { TestCluster } from "../../../embed/testing/index.js";
import { eventually } from "../../support/eventually.js";
import { startNodes } from "../../support/fixtures.js";

let cluster: TestCluster;
let clerk: Clerk;

beforeEach(async () => {
  cluster = await startNodes();
  clerk = cluster.clerk();
  await eventually("the membership entry", async () => (await clerk.members.list()).index > 0);
});

async function remove(id: number): Promise<void> {
  await clerk.members.remove(id);
  await eventually("the change to complete", async () => {
    const { members, oldVoters, leader } = await clerk.members.list();
    return (
      leader !== undefined && oldVoters.length === 0 && members.every((each) => each.id !== id)
    );
  });
}

test("a Clerk keeps working when its only configured node is removed", async () => {
  const leader = await cluster.leader();
  await using other = new Clerk([cluster.nodes[leader]!]);
  await other.put("x", "1");
  await remove(leader);
  await other.put("x", "2");
  expect(await other.get("x")).toBe("2");
});

test("watches miss no events when the leader is removed", async () => {
  const watches = Array.from({ length: 6 }, () => clerk.watchRange({ prefix: "k" }));
  const started = watches.map((watch) => watch.next());
  const { revision: first } = await clerk.put("k", "0");
  await Promise.all(started);
  const writes = Array.from({ length: 200 }, (_, n) => clerk.append("k", `,${n}`));
  await remove(await cluster.leader());
  await Promise.all(writes);
  for (const watch of watches) {
    for (let revision = first + 1; revision <= first + writes.length; revision++)
      expect((await watch.next()).value).toMatchObject({ type: "put", revision });
    await watch.return();
  }
});

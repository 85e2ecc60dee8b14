import { expect, test, vi } from "vitest";
import { Health_Stub, ServingStatus } from "../../../rpc/services/index.js";
import { eventually } from "../../support/eventually.js";
import { startNodes } from "../../support/fixtures.js";
import { quickElections } from "../../support/inProcessCluster.js";

test("a follower that has a leader, but lacks a committed entry, is not ready", async () => {
  const cluster = await startNodes(3, quickElections);
  const id = await cluster.follower();
  const { raft, readiness } = cluster.node(id);
  const health = new Health_Stub(cluster.channel(id));
  const isServing = async (): Promise<boolean> =>
    (await health.Check({})).status === ServingStatus.SERVING;
  await eventually("readiness", isServing);
  await expect(health.Check({ service: "other" })).rejects.toMatchObject({ code: "NOT_FOUND" });

  // As on a congested link, only heartbeats arrive.
  const append = raft.appendEntries.bind(raft);
  const held: Parameters<typeof append>[] = [];
  const link = vi.spyOn(raft, "appendEntries").mockImplementation((...call) => {
    if (call[0].entries.length > 0) held.push(call);
    else append(...call);
  });
  await cluster.clerk().put("k", "v");
  expect(await readiness.findProblem()).toBe("the node is catching up");
  expect(await isServing()).toBe(false);

  link.mockRestore();
  for (const call of held) append(...call);
  await eventually("readiness", isServing);
});

import { expect, test } from "vitest";
import { liveMap } from "../../../clerk/recipes/index.js";
import { startCluster } from "./support.js";

test("waitFor does not wait for a follower that is cut off", async () => {
  // With these timeouts, the follower doesn't notice the partition, so it keeps its watches.
  const settings = { minElectionTimeoutMs: 60_000, maxElectionTimeoutMs: 61_000 };
  const cluster = await startCluster({ nodes: 3, settings });
  const [writer, reader] = [cluster.clerk(), cluster.clerk()];
  await writer.put("a", "0");
  // Each map picks a node at random.
  const open = () => Promise.all(Array.from({ length: 24 }, () => liveMap(reader)));
  const maps = await open();
  await writer.put("a", "1");
  cluster.cutOff(((await cluster.leader()) + 1) % 3);
  await writer.put("a", "2");
  // These maps start at a revision that the follower lacks.
  maps.push(...(await open()));
  const { revision } = await writer.put("a", "3");
  await Promise.all(maps.map((map) => map.waitFor(revision)));
  expect(maps.map((map) => map.get("a"))).toEqual(maps.map(() => "3"));
  const elsewhere = await writer.reserved("elsewhere/").put("a", "");
  await Promise.all(maps.map((map) => map.waitFor(elsewhere.revision)));
});

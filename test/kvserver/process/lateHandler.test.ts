import { expect, onTestFinished, test } from "vitest";
import { KvNode } from "../../../kvserver/process/node.js";
import { silentLogger } from "../../../lib/logger.js";
import { atLeader } from "../../support/clusterCalls.js";
import { eventually } from "../../support/eventually.js";
import { startNodes } from "../../support/fixtures.js";

// The others may tell a node that it was removed before `KvNode.start` has returned.
test("a node says why it can't go on, also if that happened before anybody listened", async () => {
  const cluster = await startNodes(3);
  const removed = await cluster.follower();
  await cluster.stop(removed);
  await atLeader(cluster.nodes, (stub) => stub.RemoveMember({ id: removed }));

  const warnings: string[] = [];
  const node = await KvNode.start({
    ...(await cluster.nodeConfig(removed)),
    newNode: "join",
    log: { ...silentLogger, warn: (_fields, text) => void warnings.push(text) },
  });
  onTestFinished(() => node.stop());
  await eventually("the others tell it", async () =>
    warnings.some((text) => text.includes("this node was removed from the cluster")),
  );
  const failures: Error[] = [];
  node.onFailure = (error) => void failures.push(error);
  expect(failures.map(({ name }) => name)).toEqual(["RemovedError"]);
});

import { expect, onTestFinished, test } from "vitest";
import { startKvNode } from "../../../kvserver/kvNode.js";
import { silentLogger } from "../../../lib/logger.js";
import { atLeader } from "../../support/clusterCalls.js";
import { eventually } from "../../support/eventually.js";
import { startNodes } from "../../support/fixtures.js";

// Peers may notify a node of its removal before `KvNode.start` has returned.
test("a fatal error is reported even if it occurred before the handler was registered", async () => {
  const cluster = await startNodes(3);
  const removed = await cluster.follower();
  await cluster.stop(removed);
  await atLeader(cluster.nodes, (stub) => stub.RemoveMember({ id: removed }));

  const warnings: string[] = [];
  const node = await startKvNode({
    ...(await cluster.nodeConfig(removed)),
    newNode: "join",
    log: { ...silentLogger, warn: (_fields, text) => void warnings.push(text) },
  });
  onTestFinished(() => node.stop());
  await eventually("the removal notice", async () =>
    warnings.some((text) => text.includes("this node was removed from the cluster")),
  );
  const failures: Error[] = [];
  node.onFailure = (error) => void failures.push(error);
  expect(failures.map(({ name }) => name)).toEqual(["RemovedError"]);
});

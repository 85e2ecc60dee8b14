import path from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { formatConfigFile, MprpcConfig } from "../../../config/index.js";
import { KvNode } from "../../../kvserver/process/node.js";
import { placeIn } from "../../../kvserver/process/place.js";
import { readSettings } from "../../../kvserver/settings.js";
import { silentLogger } from "../../../lib/logger.js";
import { ClusterKey } from "../../../raft/transport/clusterKey.js";
import { atLeader } from "../../support/clusterCalls.js";
import { eventually } from "../../support/eventually.js";
import { KvCluster } from "../../support/kvCluster.js";

// The others may tell a node that it was removed before `KvNode.start` has returned.
test("a node says why it can't go on, also if that happened before anybody listened", async () => {
  const cluster = await KvCluster.start(3);
  onTestFinished(() => cluster.stop());
  const removed = ((await cluster.leader()) + 1) % 3;
  await cluster.nodes[removed]!.stop();
  await atLeader(cluster.addresses, (stub) => stub.RemoveMember({ id: removed }));

  const nodeList = MprpcConfig.parse(formatConfigFile(cluster.addresses), "nodes.conf");
  const warnings: string[] = [];
  const node = await KvNode.start({
    place: placeIn(nodeList, removed),
    dataDir: cluster.dataDir,
    newNode: "join",
    clusterKey: await ClusterKey.load(path.join(cluster.dataDir, "cluster.key")),
    settings: readSettings(nodeList),
    log: { ...silentLogger, warn: (_fields, text) => void warnings.push(text) },
    version: "",
  });
  onTestFinished(() => node.stop());
  await eventually("the others tell it", async () =>
    warnings.some((text) => text.includes("this node was removed from the cluster")),
  );
  const failures: Error[] = [];
  node.onFailure = (error) => void failures.push(error);
  expect(failures.map(({ name }) => name)).toEqual(["RemovedError"]);
});

import path from "node:path";
import { expect, test } from "vitest";
import { ClusterNode } from "../../../cluster/node/clusterNode.js";
import { planJoin } from "../../../cluster/node/join.js";
import { kvApplication } from "../../../kvserver/kvNode.js";
import { readSettings } from "../../../kvserver/settings.js";
import { silentLogger } from "../../../lib/logger.js";
import { startNodes } from "../../support/fixtures.js";
import { freePorts } from "../../support/freePorts.js";

test("a node can't join a cluster that runs another application", async () => {
  const secret = "8c1f0a7d52e94b36a0d17b3e9f5c2a48";
  const cluster = await startNodes(1, {}, { secret });
  const listen = { host: "127.0.0.1", port: (await freePorts(1))[0]! };
  const options = {
    seeds: cluster.nodes,
    listen,
    advertise: [],
    staysLearner: true,
    replaces: undefined,
  };
  const join = async (name: string) => {
    const dataDir = path.join(cluster.dataDir, name);
    const { site: bootstrap } = await planJoin(options, dataDir);
    const settings = readSettings(cluster.config);
    return ClusterNode.start(
      {
        bootstrap,
        join: options,
        dataDir,
        newNode: "join",
        secret,
        settings,
        version: "1.2.3",
        log: silentLogger,
      },
      { ...kvApplication, name },
    );
  };
  await expect(join("queue")).rejects.toThrow('the client runs "queue", and the server runs "kv"');
  const node = await join("kv");
  await node.stop();
  expect(node.raft.id).toBe(1);
});

import path from "node:path";
import { expect, test } from "vitest";
import { joinCluster } from "../../../cluster/node/join.js";
import { readSettings } from "../../../kvserver/settings.js";
import { silentLogger } from "../../../lib/logger.js";
import { startNodes } from "../../support/fixtures.js";
import { freePorts } from "../../support/freePorts.js";

test("a node can't join a cluster that runs another application", async () => {
  const secret = "8c1f0a7d52e94b36a0d1";
  const cluster = await startNodes(1, {}, { secret });
  const listen = { host: "127.0.0.1", port: (await freePorts(1))[0]! };
  const join = (name: string) =>
    joinCluster(
      { seeds: cluster.nodes, listen, advertise: [], staysLearner: true, replaces: undefined },
      {
        application: { name },
        dataDir: path.join(cluster.dataDir, name),
        certs: undefined,
        secret,
        settings: readSettings(cluster.config),
        version: "1.2.3",
        log: silentLogger,
      },
    );
  await expect(join("queue")).rejects.toThrow('the client runs "queue", and the server runs "kv"');
  expect((await join("kv")).bootstrap.id).toBe(1);
});

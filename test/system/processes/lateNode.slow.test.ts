import { beforeEach, expect, onTestFinished, test } from "vitest";
import { createBootstrap } from "../../../cluster/node/nodeBootstrap.js";
import { formatConfigFile, MprpcConfig } from "../../../config/mprpcConfig.js";
import { startKvNode } from "../../../kvserver/kvNode.js";
import { readSettings } from "../../../kvserver/settings.js";
import { silentLogger } from "../../../lib/logger.js";
import { eventually } from "../../support/eventually.js";
import { freePorts } from "../../support/freePorts.js";
import { tempDir } from "../../support/tempDir.js";

let dataDir: string;

beforeEach(() => void (dataDir = tempDir()));

/** Starts a node and returns its log lines. */
async function start(config: MprpcConfig, id: number): Promise<string[]> {
  const logged: string[] = [];
  const settings = readSettings(config);
  const node = await startKvNode({
    bootstrap: createBootstrap(config, id),
    dataDir,
    newNode: "join",
    // A one-hour backoff effectively disables reconnect attempts.
    settings: { ...settings, rpc: { minBackoffMs: 3_600_000, maxBackoffMs: 3_600_000 } },
    log: { ...silentLogger, info: (_fields, message) => logged.push(message) },
    version: "",
  });
  onTestFinished(() => node.stop());
  return logged;
}

/**
 * A starting node must be contacted by the leader before it campaigns. With C++ nodes in the cluster its pre-vote may
 * succeed, and its candidacy would depose the leader.
 */
test.each([
  ["without C++ nodes", ""],
  ["with C++ nodes", "commandCodec=boost\n"],
])("peers connect to a node as soon as it starts: %s", async (_name, setting) => {
  const addresses = (await freePorts(2)).map((port) => ({ host: "127.0.0.1", port }));
  const config = MprpcConfig.parse(formatConfigFile(addresses) + setting, "nodes.conf");
  await start(config, 0);
  const logged = await start(config, 1);
  const connected = await eventually("node 0 has connected to node 1", async () =>
    logged.some((line) => line.includes("node 0 connected")),
  );
  expect(connected).toBe(true);
});

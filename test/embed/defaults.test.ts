import { createServer } from "node:net";
import { expect, onTestFinished, test } from "vitest";
import { startTestCluster } from "../../embed/testing/index.js";
import { embeddedStore } from "../../embed/worker/embeddedStore.js";
import { MiB } from "../../lib/bytes.js";
import * as ports from "../../lib/freePorts.js";
import { platform } from "../../lib/platform.js";
import { listenOnLoopback } from "../support/listen.js";
import { intercept } from "../system/security/cost/meter.js";

test.each([
  [256, 8],
  [1_024, 16],
  [16_384, 32],
])("with %i MiB of memory, an embedded node keeps %i MiB of history", (memory, history) => {
  intercept(platform, "memoryBytes", () => memory * MiB);
  const { replica } = embeddedStore.readSettings({ fileName: "settings", options: new Map() });
  expect(replica.defaultHistoryBytes).toBe(history * MiB);
});

test("startTestCluster tries three times if its ports are taken", async () => {
  const server = createServer();
  onTestFinished(() => void server.close());
  const taken = await listenOnLoopback(server);
  let collisions = 5;
  intercept(ports, "freePorts", async (free) => (collisions-- > 0 ? [taken] : free));
  await expect(startTestCluster({ nodes: 1 })).rejects.toThrow("EADDRINUSE");
  expect(collisions).toBe(2);
  await (await startTestCluster({ nodes: 1 })).close();
});

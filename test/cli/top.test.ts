import { setTimeout as sleep } from "node:timers/promises";
import { expect, onTestFinished, test } from "vitest";
import { command } from "../../cli/top.js";
import { startTestCluster } from "../../testing/index.js";
import { callPauseMs, eventually, patienceMs } from "../support/eventually.js";
import { runInTerminal } from "../support/terminal.js";

test("top names the busiest client and key of a cluster", async () => {
  const cluster = await startTestCluster();
  const clerk = cluster.clerk({ timeoutMs: patienceMs });
  const nodes = cluster.nodes.map(({ host, port }) => `${host}:${port}`).join(",");
  const ending = new AbortController();
  const writing = (async () => {
    while (!ending.signal.aborted) {
      await clerk.put("hot-key", "1");
      await sleep(callPauseMs);
    }
  })();
  const first = await eventually("both are known", async () => {
    const { out } = await runInTerminal(command, [], { env: { KV_NODES: nodes } });
    const [clients, keys] = out.split("\n\n");
    const [, client] = clients!.split("\n");
    return client !== undefined && client !== "" && { client, keys };
  });
  ending.abort();
  await writing;
  await cluster.close();
  expect(first.client).toMatch(/^[\d.]+ +[\d.]+ \w+ +\d +127\.0\.0\.1:\d+$/);
  // Clerks also read the empty key, to find the leader.
  expect(first.keys).toMatch(/^reads\/s +writes\/s +key\n[\d.]+ +[\d.]+ +hot-key\n/);
});

test("top names the nodes that its figures leave out", async () => {
  const cluster = await startTestCluster();
  onTestFinished(() => cluster.close());
  const nodes = cluster.nodes.map(({ host, port }) => `${host}:${port}`).join(",");
  await cluster.stop(2);
  const { out } = await runInTerminal(command, [], { env: { KV_NODES: nodes } });
  expect(out).toContain("Incomplete: node 2 did not report its load.");
});

import { expect, test } from "vitest";
import { command } from "../../cli/top.js";
import { callPauseMs, eventually, waitTimeoutMs } from "../support/eventually.js";
import { runInTerminal } from "../support/terminal.js";
import { startNodes } from "../support/fixtures.js";
import { BackgroundLoad } from "../support/backgroundLoad.js";

test("top shows the busiest client and key", async () => {
  const cluster = await startNodes();
  const clerk = cluster.clerk({ timeoutMs: waitTimeoutMs });
  const load = new BackgroundLoad(() => clerk.put("hot-key", "1"), callPauseMs);
  const first = await eventually("the client and key to be listed", async () => {
    const { out } = await runInTerminal(command, [], { env: { KV_NODES: cluster.nodesFile } });
    const [clients, keys] = out.split("\n\n");
    const [, client] = clients!.split("\n");
    return client !== undefined && client !== "" && { client, keys };
  });
  await load.stop();
  expect(first.client).toMatch(/^[\d.]+ +[\d.]+ \w+ +\d +127\.0\.0\.1:\d+$/);
  // Clerks also read the empty key, to find the leader.
  expect(first.keys).toMatch(/^reads\/s +writes\/s +key\n[\d.]+ +[\d.]+ +hot-key\n/);
});

test("top lists the nodes that are missing from its totals", async () => {
  const cluster = await startNodes();
  await cluster.stop(2);
  const { out } = await runInTerminal(command, [], { env: { KV_NODES: cluster.nodesFile } });
  expect(out).toContain("Incomplete: node 2 did not report its load.");
});

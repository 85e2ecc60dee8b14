import { join } from "node:path";
import { expect, test } from "vitest";
import { command as backup } from "../../../cli/backup.js";
import { bytes } from "../../support/bytes.js";
import { waitTimeoutMs } from "../../support/eventually.js";
import { startNodes } from "../../support/fixtures.js";
import { quickElections } from "../../support/inProcessCluster.js";
import { runInTerminal } from "../../support/terminal.js";

test("a node without a leader provides only a stale backup", async () => {
  const cluster = await startNodes(3, quickElections);
  await cluster.write({ operations: [{ key: bytes("key"), value: bytes("1") }] });
  const alone = await cluster.follower();
  await cluster.stopAll(alone);
  const { host, port } = cluster.nodes[alone]!;
  const file = join(cluster.dataDir, "store.backup");
  const args = [
    file,
    "-f",
    `${host}:${port}`,
    "--node",
    `${alone}`,
    "--timeout",
    `${waitTimeoutMs}`,
  ];
  const rejected = await runInTerminal(backup, args);
  expect(rejected).toMatchObject({ code: 1, out: "" });
  expect(rejected.err).toContain("no leader, so this node may be missing recent writes");
  const { code, out } = await runInTerminal(backup, [...args, "--stale"]);
  expect([code, out]).toEqual([0, expect.stringContaining(" 1 keys, ")]);
});

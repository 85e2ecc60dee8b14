/** Covers the alerts in docs/alerts.yml that `incidents.slow.test.ts` does not trigger. */

import { expect, test, type TestContext } from "vitest";
import { getInternals } from "../../../clerk/clerk.js";
import { diagnose } from "../../../cluster/admin/diagnosis/diagnosis.js";
import { knownVersion } from "../../../cluster/knownVersion.js";
import { eventually } from "../../support/eventually.js";
import { createProcesses, startProcesses } from "../../support/fixtures.js";
import { createPatchFlags } from "../../support/processCluster.js";
import { alertsFor, expectAlerts, hasPromtool } from "./alerts.js";
import { corruptOnce } from "./corruptOnce.js";
import { FailingDisk } from "./failingDisk.js";

test.skipIf(!hasPromtool)(
  "storage quota, connection limit and a lagging node",
  async (context: TestContext) => {
    const cluster = await createProcesses(3, ["maxDataBytes=2000000", "maxConnections=2"], {
      admin: true,
    });
    const disks = await FailingDisk.install(cluster);
    if (typeof disks === "string") context.skip(disks);
    cluster.startAll();
    const clerks = [cluster.client, cluster.clerk()];
    const clerk = clerks[0]!;
    // Open both sessions now, since each appends a log entry.
    for (const each of clerks) await each.put("x", "1");
    // A pending small write would block the node's event loop on the stalled disk.
    await eventually("every node has the whole log", async () => {
      const states = (await clerk.status()).map(({ status }) => status);
      const applied = states[0]?.lastApplied;
      return states.every(
        (state) => state?.clusterVersion === knownVersion && state.lastApplied === applied,
      );
    });
    const leader = await cluster.leader();
    await disks[(leader + 1) % 3]!.stall("fdatasync", ".log");
    // Large writes do not block the event loop.
    await clerk.put("large", "x".repeat(70_000));
    // A node's lag is counted in log entries, so these writes must not be batched.
    const putAlone = (key: Uint8Array) =>
      getInternals(clerk).calls.run({
        name: "put",
        bytes: key.length,
        isWrite: true,
        send: (node, timeoutMs, done) => node.write({ operations: [{ key }] }, timeoutMs, done),
      });
    await Promise.all(Array.from({ length: 12_500 }, (_, i) => putAlone(Buffer.from(`key${i}`))));
    // A stalled disk also counts as slow.
    const alerts = [
      "MprpcConnectionsFull",
      "MprpcDataFull",
      "MprpcDiskSlow",
      "MprpcNoFaultTolerance",
      "MprpcNodeBehind",
    ];
    await expectAlerts(cluster.adminUrl(leader), alerts);
  },
);

test.skipIf(!hasPromtool)(
  "a leader that keeps its quorum, but commits nothing",
  async (context: TestContext) => {
    const cluster = await createProcesses(2, [], { admin: true });
    const disks = await FailingDisk.install(cluster);
    if (typeof disks === "string") context.skip(disks);
    cluster.startAll();
    await cluster.client.put("x", "1");
    const leader = await cluster.leader();
    await disks[1 - leader]!.stall("fdatasync", ".log");
    // A large write does not block the follower's event loop, so it still responds to heartbeats.
    cluster.client.put("large", "x".repeat(70_000), { timeoutMs: 5_000 }).catch(() => {});
    await expectAlerts(cluster.adminUrl(leader), [
      "MprpcDiskSlow",
      "MprpcNodeBehind",
      "MprpcWritesStalled",
    ]);
  },
);

test.skipIf(!hasPromtool)("diverged replicas and a failed backup", async () => {
  const cluster = await createProcesses(2, [], { admin: true });
  const backupDir = cluster.nodesFile; // a file, not a directory
  cluster.start(0, ["--set", `backupDir=${backupDir}`]);
  cluster.nodeFlags = corruptOnce();
  cluster.start(1);
  const clerk = cluster.client;
  await clerk.put("key7", "7");
  // With two diverged nodes there is no majority, so automatic repair is impossible.
  const alerts = ["MprpcBackupFailed", "MprpcReplicasDiverged"];
  await expectAlerts(cluster.adminUrl(0), alerts);
});

test.skipIf(!hasPromtool)("clock skew, a version mismatch and a stalled watcher", async () => {
  const cluster = await createProcesses(3, [], { admin: true });
  cluster.start(0);
  cluster.start(1);
  cluster.nodeFlags = createPatchFlags(`
    const { now } = Date;
    Date.now = () => now() + 3 * 3600 * 1000;
    const { start } = ClusterNode;
    ClusterNode.start = (config, application) => start({ ...config, version: "99.0.0" }, application);`);
  cluster.start(2);
  const clerk = cluster.client;
  const { revision: fromRevision } = await clerk.put("x", "1");
  // Read one event, then stall.
  await clerk.watch("x", { fromRevision })[Symbol.asyncIterator]().next();
  for (let put = 0; put < 10; put++) await clerk.put("x", "x".repeat(100_000));
  const alerts = ["MprpcClockSkew", "MprpcMixedVersions", "MprpcWatcherStalled"];
  await expectAlerts(cluster.adminUrl(0), alerts);
  const { findings } = diagnose(await clerk.status(), Date.now());
  expect(findings.map(({ what }) => what)).toContainEqual(
    expect.stringMatching(
      /^The clock of node 2 is (3 hours|2 hours 59 min) ahead of the other nodes$/,
    ),
  );
});

test.skipIf(!hasPromtool)("frequent leader changes", async () => {
  const cluster = await startProcesses(3, [], { admin: true });
  const clerk = cluster.client;
  const electionsSeen = async (): Promise<number> =>
    Math.min(...(await clerk.status()).map(({ status }) => status?.load?.elections ?? 0));
  // The number of elections needed depends on when each node starts counting.
  while ((await electionsSeen()) < 6) {
    const leader = await cluster.leader();
    cluster.pause(leader);
    await cluster.leader();
    cluster.resume(leader);
  }
  await expectAlerts(cluster.adminUrl(0), ["MprpcManyElections"]);
});

test.skipIf(!hasPromtool)("all nodes are down, so none exports metrics", async () => {
  const alerts = await alertsFor([
    { series: 'up{job="mprpc",instance="a"}', values: "1x60 0x70" },
    { series: 'mprpc_has_leader{job="mprpc",instance="a"}', values: "1x60 stale" },
    { series: 'mprpc_voters{job="mprpc",instance="a"}', values: "1x60 stale" },
    { series: 'up{job="something else",instance="b"}', values: "0x130" },
  ]);
  expect(alerts).toEqual(["MprpcAllNodesDown"]);
});

/** Series in which node `instance` reports `member` as unreachable. */
function missing(instance: string, member: number) {
  const labels = `job="mprpc",instance="${instance}",finding="node-down",member="${member}"`;
  return { series: `mprpc_finding{${labels}}`, values: "1x130" };
}

test.skipIf(!hasPromtool)("a partitioned node reports all its peers as down", async () => {
  const voters = ["a", "b", "c"].map((instance) => ({
    series: `mprpc_voters{job="mprpc",instance="${instance}"}`,
    values: "3x130",
  }));
  expect(await alertsFor([...voters, missing("c", 0), missing("c", 1)])).toEqual([]);
  const ofOthers = [missing("a", 2), missing("b", 2)];
  expect(await alertsFor([...voters, ...ofOthers])).toEqual(["MprpcNodeDown"]);
});

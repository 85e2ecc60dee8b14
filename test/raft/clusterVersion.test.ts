import { expect, test } from "vitest";
import { eventually } from "../support/eventually.js";
import { closeAfterTest } from "../support/fixtures.js";
import { RaftDrivers, takeSnapshot, type RaftNode } from "../support/raftDrivers.js";

let cluster: RaftDrivers;

/** Starts three nodes whose binaries support the given cluster versions. */
async function startCluster(...versions: number[]): Promise<void> {
  cluster = closeAfterTest(new RaftDrivers(3));
  versions.forEach((version, id) => (cluster.knownVersions[id] = version));
  await cluster.startAll();
  await cluster.commit("first");
}

/** Waits until all running nodes have applied the whole log and report `version`. */
async function allHave(version: number): Promise<void> {
  for (const node of cluster.running())
    await eventually(
      `version ${version} on node ${node.raft.id}`,
      async () => node.raft.clusterVersion === version,
    );
}

async function restart(id: number, program = cluster.knownVersions[id]!): Promise<RaftNode> {
  await cluster.stop(id);
  cluster.knownVersions[id] = program;
  return cluster.launch(id);
}

test("all nodes apply a version upgrade at the same index", async () => {
  await startCluster(2, 2, 2);
  await allHave(2);
  await cluster.commit("second");
  const nodes = cluster.running();
  await eventually("all nodes to apply both entries", async () =>
    nodes.every(({ applied }) => applied.length === 2),
  );
  const [{ id, version }] = nodes[0]!.raised as [{ id: Uint8Array; version: number }];
  expect(version).toBe(2);
  expect(id).toHaveLength(16);
  for (const { raised } of nodes) expect(raised).toEqual([{ version, id }]);
});

test("the version is raised once the last member is upgraded, and survives restarts", async () => {
  await startCluster(2, 1, 2);
  for (const node of cluster.running()) expect(node.raft.clusterVersion).toBe(1);
  await restart(1, 2);
  await allHave(2);
  await cluster.commit("second");
  for (const id of [0, 1, 2]) await cluster.stop(id);
  await cluster.startAll();
  await cluster.commit("third");
  await allHave(2);
});

test("an upgraded cluster can roll back until version 3 is required", async () => {
  await startCluster(2, 2, 2);
  for (const id of [0, 1, 2]) await restart(id, 3);
  await cluster.commit("upgraded");
  await restart(1, 2);
  await cluster.commit("rolled back");
  await eventually("node 1 to apply the entry", async () =>
    cluster.running().every(({ applied }) => applied.length === 3),
  );
  await allHave(2);
  const requireVersion = async () => (await cluster.leaderNode()).raft.requireVersion(3);
  await eventually(
    "the leader to name the old node",
    async () => (await requireVersion()) === "node 1 runs an older release: upgrade it",
  );
  await restart(1, 3);
  await eventually("version 3 on all nodes", async () => {
    await requireVersion();
    return cluster.running().every(({ raft }) => raft.clusterVersion === 3);
  });
  await expect(restart(1, 2)).rejects.toThrow("the cluster version is 3");
});

test("the version is preserved in local and installed snapshots", async () => {
  await startCluster(2, 2, 2);
  await allHave(2);
  const leader = await cluster.leaderNode();
  const away = (leader.raft.id + 1) % 3;
  await cluster.stop(away);
  cluster.disks[away]!.wipe();
  await cluster.commit("second");
  expect(await takeSnapshot(leader)).toBe(true);
  const late = await cluster.launch(away);
  await eventually("the snapshot", async () => late.installed === 1);
  expect(late.raft.clusterVersion).toBe(2);
  expect(late.raised).toEqual([]);
  const again = await restart(away);
  expect(again.persister.recovered.snapshot?.clusterVersion).toEqual(leader.raised[0]);
  expect(again.raft.clusterVersion).toBe(2);
});

test("a binary that does not support the cluster version fails to start", async () => {
  await startCluster(2, 2, 2);
  await allHave(2);
  await cluster.stop(0);
  cluster.knownVersions[0] = 1;
  await expect(cluster.start(0)).rejects.toThrow(
    "the cluster version is 2, but this binary supports only up to 1: upgrade this node",
  );
});

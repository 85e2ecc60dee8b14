import { describe, expect, test } from "vitest";
import { electionMs, getSeeds } from "../seeds.js";
import { agree, nodeAfter, propose, startLab, waitForLeader } from "./helpers.js";

/* The Raft lab of MIT 6.5840, part D: snapshots. Titles start with the lab's test names. */

const snapshotEntries = 10;
const rounds = 30;

type Loss = "none" | "disconnect" | "crash";

/** Repeatedly lets a server fall behind the compacted log and catch up from a snapshot. */
function checkCatchingUp(seed: number, loss: Loss, unreliable: boolean): void {
  const cluster = startLab(3, seed, { snapshotEntries, unreliable });
  agree(cluster, 3);
  let leader = waitForLeader(cluster);
  for (let round = 0; round < rounds; round++) {
    const [victim, sender] =
      round % 3 === 1
        ? [leader, nodeAfter(cluster, leader, 1)]
        : [nodeAfter(cluster, leader, 1), leader];
    if (loss === "disconnect") cluster.disconnect(victim);
    if (loss === "crash") cluster.crash(victim);
    if (loss !== "none") agree(cluster, 2);
    propose(cluster, sender, cluster.operatorPrng.int(snapshotEntries / 2, 1.5 * snapshotEntries));
    agree(cluster, loss === "none" ? 3 : 2);
    agree(cluster, loss === "none" ? 3 : 2);
    cluster.runFor(50);
    for (const { core } of cluster.reachable)
      expect(core!.log.lastIndex - core!.log.firstIndex).toBeLessThan(3 * snapshotEntries);
    cluster.restart(victim);
    cluster.connect(victim);
    if (loss !== "none") agree(cluster, 3);
    leader = waitForLeader(cluster);
  }
  const hasInstalled = cluster.nodes.some((node) => node.installedSnapshots > 0);
  expect(hasInstalled || loss === "none", "a snapshot was installed").toBe(true);
  expect(cluster.network.lostCount > 0).toBe(unreliable);
  const compacted = cluster.nodes.map(({ core }) => core!.log.firstIndex);
  expect(Math.min(...compacted)).toBeGreaterThan(rounds * (snapshotEntries / 2));
}

describe.each(getSeeds(2))("seed %s", (seed) => {
  test.each<[string, Loss, boolean]>([
    ["TestSnapshotBasic3D: the log stays short", "none", false],
    ["TestSnapshotInstall3D: a server that was cut off gets the snapshot", "disconnect", false],
    ["TestSnapshotInstallUnreliable3D: disconnects with 10% message loss", "disconnect", true],
    ["TestSnapshotInstallCrash3D: a server that crashed gets the snapshot", "crash", false],
    ["TestSnapshotInstallUnCrash3D: crashes with 10% message loss", "crash", true],
  ])("%s", (_name, loss, unreliable) => checkCatchingUp(seed, loss, unreliable));

  test("TestSnapshotAllCrash3D: all servers start from their snapshots", () => {
    const cluster = startLab(3, seed, { snapshotEntries });
    let index = agree(cluster, 3);
    for (let round = 0; round < 5; round++) {
      propose(cluster, waitForLeader(cluster), cluster.operatorPrng.int(1, 2 * snapshotEntries));
      const before = agree(cluster, 3);
      expect(before).toBeGreaterThan(index);
      cluster.crash(...cluster.nodes);
      cluster.restart(...cluster.nodes);
      index = agree(cluster, 3);
      expect(index).toBeGreaterThan(before);
    }
  });

  test("TestSnapshotInit3D: the snapshot survives a second restart", () => {
    const cluster = startLab(3, seed, { snapshotEntries });
    for (let done = 0; done < snapshotEntries + 2; done++) agree(cluster, 3);
    cluster.runFor(electionMs);
    const bases = cluster.nodes.map(({ core }) => core!.log.firstIndex);
    expect(Math.min(...bases)).toBeGreaterThan(1);
    for (let restart = 0; restart < 3; restart++) {
      cluster.crash(...cluster.nodes);
      cluster.restart(...cluster.nodes);
      for (const { core, id } of cluster.nodes)
        expect(core!.log.firstIndex).toBeGreaterThanOrEqual(bases[id]!);
      // Append one command after the snapshot; the state is verified at every index.
      agree(cluster, 3);
    }
  });
});

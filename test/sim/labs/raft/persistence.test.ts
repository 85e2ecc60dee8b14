import { describe, expect, test } from "vitest";
import type { CoreNode } from "../../core/coreNode.js";
import type { CoreCluster } from "../../core/cores.js";
import { reliableNetwork, lateNetwork } from "../../network.js";
import { electionMs, getSeeds } from "../seeds.js";
import { churn } from "./churn.js";
import {
  agree,
  agreeOnAll,
  getCommonTerm,
  nodeAfter,
  propose,
  startLab,
  waitForLeader,
  waitUntil,
} from "./helpers.js";

/* The Raft lab of MIT 6.5840, part C: persistence and unreliable networks. Titles start with the lab's test names. */

/** Number of leader crashes or disconnects per Figure 8 run. */
const figure8Rounds = 400;
/**
 * Disables batching to provoke the Figure 8 scenario: a leader fails after replicating an entry from an earlier term,
 * but before replicating one from its own.
 */
const oneByOne = { maxAppendEntries: 1, maxInflightAppends: 1 };

describe.each(getSeeds(2))("seed %s", (seed) => {
  test("TestPersist13C: committed entries survive full-cluster and single-node crashes", () => {
    const cluster = startLab(3, seed);
    agree(cluster, 3);
    cluster.crash(...cluster.nodes);
    cluster.restart(...cluster.nodes);
    agree(cluster, 3);

    const first = waitForLeader(cluster);
    cluster.crash(first);
    cluster.restart(first);
    agree(cluster, 3);

    const second = waitForLeader(cluster);
    cluster.crash(second);
    const index = agree(cluster, 2);
    cluster.restart(second);
    waitUntil(cluster, "the restarted leader to catch up", () => second.machine.index >= index);

    const third = nodeAfter(cluster, waitForLeader(cluster), 1);
    cluster.crash(third);
    agree(cluster, 2);
    cluster.restart(third);
    agree(cluster, 3);
  });

  test("TestPersist23C: committed entries carry over between majorities across crashes", () => {
    const cluster = startLab(5, seed);
    for (let round = 0; round < 5; round++) {
      agree(cluster, 5);
      const leader = waitForLeader(cluster);
      const [, b, c, d, e] = [0, 1, 2, 3, 4].map((offset) => nodeAfter(cluster, leader, offset));
      cluster.crash(b!, c!);
      agree(cluster, 3);
      cluster.crash(leader, d!, e!);
      cluster.restart(b!, c!);
      cluster.runFor(electionMs);
      cluster.restart(d!);
      agree(cluster, 3);
      cluster.restart(e!, leader);
    }
    agree(cluster, 5);
  });

  test("TestPersist33C: a partitioned follower and a restarted leader form a majority", () => {
    const cluster = startLab(3, seed);
    agree(cluster, 3);
    const leader = waitForLeader(cluster);
    const [follower, apart] = [nodeAfter(cluster, leader, 1), nodeAfter(cluster, leader, 2)];
    cluster.disconnect(apart);
    agree(cluster, 2);
    cluster.crash(leader, follower);
    cluster.connect(apart);
    cluster.restart(leader);
    agree(cluster, 2);
    cluster.restart(follower);
    agree(cluster, 3);
  });

  test("TestFigure83C: leaders crash before, during and after a commit", () => {
    const cluster = startLab(5, seed, oneByOne);
    agree(cluster, 1);
    for (let round = 0; round < figure8Rounds; round++) {
      const leader = proposeEverywhere(cluster);
      cluster.runFor(
        cluster.operatorPrng.between(0, cluster.operatorPrng.chance(0.1) ? electionMs / 2 : 13),
      );
      if (leader !== undefined) cluster.crash(leader);
      const down = cluster.nodes.filter(({ core }) => core === null);
      if (down.length > 2) cluster.restart(cluster.operatorPrng.pick(down));
    }
    cluster.restart(...cluster.nodes);
    agree(cluster, 5);
    expect(getCommonTerm(cluster), "leaders were replaced").toBeGreaterThan(5);
  });

  test("TestUnreliableAgree3C: concurrent proposals with 10% message loss", () => {
    const cluster = startLab(5, seed, { unreliable: true });
    for (let round = 0; round < 50; round++) {
      const commands = Array.from({ length: 5 }, () => cluster.kind.createCommand());
      const indexes = agreeOnAll(cluster, commands, 1);
      expect(new Set(indexes).size).toBe(5);
    }
    expect(cluster.network.lostCount).toBeGreaterThan(0);
    cluster.network.tuning = reliableNetwork;
    agree(cluster, 5);
  });

  test("TestFigure8Unreliable3C: leaders are cut off, and old messages arrive late", () => {
    const cluster = startLab(5, seed, { unreliable: true, ...oneByOne });
    agree(cluster, 1);
    for (let round = 0; round < figure8Rounds; round++) {
      if (round === figure8Rounds / 5) cluster.network.tuning = lateNetwork;
      const leader = proposeEverywhere(cluster);
      cluster.runFor(
        cluster.operatorPrng.between(0, cluster.operatorPrng.chance(0.1) ? electionMs / 2 : 13),
      );
      if (leader !== undefined && cluster.operatorPrng.chance(0.5)) cluster.disconnect(leader);
      const lost = cluster.nodes.filter((node) => !cluster.reachable.includes(node));
      if (lost.length > 2) cluster.connect(cluster.operatorPrng.pick(lost));
    }
    cluster.connect(...cluster.nodes);
    cluster.network.tuning = reliableNetwork;
    agree(cluster, 5);
    expect(getCommonTerm(cluster), "leaders were replaced").toBeGreaterThan(1);
    expect(cluster.network.lostCount).toBeGreaterThan(0);
  });

  test("TestReliableChurn3C: no committed command is lost under server churn", () => {
    expect(churn(startLab(5, seed))).toBeGreaterThan(20);
  });

  test("TestUnreliableChurn3C: server churn with 10% message loss", () => {
    const cluster = startLab(5, seed, { unreliable: true });
    expect(churn(cluster)).toBeGreaterThan(20);
    expect(cluster.network.lostCount).toBeGreaterThan(0);
  });
});

/** Proposes on every running server; returns the last one that accepted. */
function proposeEverywhere(cluster: CoreCluster): CoreNode | undefined {
  return cluster.nodes.filter((node) => propose(cluster, node) > 0).at(-1);
}

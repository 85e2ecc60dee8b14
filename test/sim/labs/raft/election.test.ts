import { describe, expect, test } from "vitest";
import { electionMs, getSeeds } from "../seeds.js";
import { getCommonTerm, nodeAfter, startLab, waitForLeader } from "./helpers.js";

/* The Raft lab of MIT 6.5840, part A: elections. Titles start with the lab's test names. */

describe.each(getSeeds(2))("seed %s", (seed) => {
  test("TestInitialElection3A: one leader, and no election while nothing fails", () => {
    const cluster = startLab(3, seed);
    waitForLeader(cluster);
    cluster.runFor(50);
    const term = getCommonTerm(cluster);
    expect(term).toBeGreaterThan(0);
    cluster.runFor(2 * electionMs);
    expect(getCommonTerm(cluster)).toBe(term);
    waitForLeader(cluster);
  });

  test("TestReElection3A: a lost leader is replaced, and returns as a follower", () => {
    const cluster = startLab(3, seed);
    const first = waitForLeader(cluster);
    cluster.disconnect(first);
    const second = waitForLeader(cluster);
    cluster.connect(first);
    expect(waitForLeader(cluster)).toBe(second);

    const other = nodeAfter(cluster, second, 1);
    cluster.disconnect(second, other);
    cluster.runFor(2 * electionMs);
    expect(cluster.leader).toBeUndefined();
    cluster.connect(other);
    const third = waitForLeader(cluster);
    cluster.connect(second);
    expect(waitForLeader(cluster)).toBe(third);
  });

  test("TestManyElections3A: any majority of seven nodes elects a leader", () => {
    const cluster = startLab(7, seed);
    waitForLeader(cluster);
    for (let round = 0; round < 10; round++) {
      const lost = new Set([0, 1, 2].map(() => cluster.operatorPrng.pick(cluster.nodes)));
      cluster.disconnect(...lost);
      expect(lost).not.toContain(waitForLeader(cluster));
      cluster.connect(...lost);
    }
    waitForLeader(cluster);
  });
});

import { describe, expect, test } from "vitest";
import { versionEntry } from "../../../raft/core/clusterVersions.js";
import {
  TestNode,
  appendEntries,
  getAppends,
  maxElectionTimeoutMs,
  heartbeatMs,
  success,
  type OutgoingAppend,
} from "./harness.js";

const command = [new Uint8Array(1)];

/** Advances time by `ms` while followers reply. Followers in `low` report low disk space. */
function pass(node: TestNode, ms: number, low: readonly number[] = []): number[] {
  const timeouts: number[] = [];
  for (let passed = 0; passed < ms; passed += heartbeatMs) {
    node.elapse(heartbeatMs);
    const { requests } = node.settle();
    for (const out of requests) {
      if (out.request.type === "TimeoutNow") timeouts.push(out.to);
      else if ("context" in out) respond(node, out, low.includes(out.to));
    }
  }
  return timeouts;
}

function respond(node: TestNode, { to, context }: OutgoingAppend, diskIsLow: boolean): void {
  const reply = { ...success(node.core.term), unfitToLead: diskIsLow || undefined };
  node.core.appendEntriesReplied(to, context, reply);
}

/** Creates a leader that is transferring leadership to follower 1, which is one entry behind. */
function handingOver(): { node: TestNode; sent: OutgoingAppend[] } {
  const node = new TestNode().electAndSync();
  pass(node, heartbeatMs, [2]);
  node.propose("a");
  node.core.setDiskIsLow(true);
  node.elapse(1);
  const sent = node.appends();
  expect(node.core.propose(command)).toEqual({ outcome: "handingOver" });
  return { node, sent };
}

describe("a node whose disk is nearly full", () => {
  test("reports low disk space in its replies until space is freed", () => {
    const node = new TestNode();
    expect(node.append(appendEntries({ term: 1 })).unfitToLead).toBeUndefined();
    node.core.setDiskIsLow(true);
    expect(node.append(appendEntries({ term: 1 }))).toMatchObject({
      success: true,
      unfitToLead: true,
    });
    node.core.setDiskIsLow(false);
    expect(node.append(appendEntries({ term: 1 })).unfitToLead).toBeUndefined();
  });

  test("transfers leadership to the most up-to-date follower with free space", () => {
    const node = new TestNode({ clusterSize: 4 }).electAndSync();
    pass(node, heartbeatMs, [3]);
    node.propose("a");
    node.sync([2]);
    node.core.setDiskIsLow(true);
    expect(pass(node, heartbeatMs, [3])).toEqual([2]);
  });

  test("remains leader, rejecting commands but serving reads, while no follower has free space", () => {
    const node = new TestNode().elect();
    node.core.setDiskIsLow(true);
    // No follower has replied in this term yet.
    const first = node.settle();
    expect(first.requests.every(({ request }) => request.type !== "TimeoutNow")).toBe(true);
    for (const append of getAppends(first)) respond(node, append, true);
    expect(pass(node, 4 * maxElectionTimeoutMs, [1, 2])).toEqual([]);
    expect(node.core.role).toBe("leader");
    expect(node.core.propose(command)).toEqual({ outcome: "diskIsLow" });
    const round = node.core.requestRead();
    const sent = node.appends();
    for (const append of sent) respond(node, append, true);
    expect(node.settle().reads).toMatchObject([{ round }]);
  });

  test.each([
    ["with no change in progress", true],
    ["although another one is in progress", false],
  ])("names its disk when it rejects a membership change, %s", (_, isSettled) => {
    const entries = [versionEntry(1, 1, { version: 2, id: new Uint8Array(16) })];
    const node = new TestNode({ knownVersion: 2, entries }).elect();
    if (isSettled) pass(node, 4 * heartbeatMs);
    node.core.setDiskIsLow(true);
    const { record } = node.core.log.configurations.newest.value;
    expect(node.core.changeMembers(record)).toMatchObject({
      message: expect.stringContaining("disk is nearly full: free up space"),
    });
  });

  test("replicates the commands that it accepted before", () => {
    const node = new TestNode().electAndSync();
    pass(node, heartbeatMs, [1, 2]);
    const index = node.propose("a");
    node.core.setDiskIsLow(true);
    pass(node, heartbeatMs, [1, 2]);
    expect(node.core.log.commitIndex).toBe(index);
  });

  test("retries a failed transfer after a delay", () => {
    const node = new TestNode().electAndSync();
    node.core.setDiskIsLow(true);
    expect(pass(node, 3 * maxElectionTimeoutMs)).toHaveLength(1);
    expect(node.core.propose(command)).toEqual({ outcome: "diskIsLow" });
    expect(pass(node, 2 * maxElectionTimeoutMs)).toHaveLength(1);
  });

  test("accepts commands again once space is freed", () => {
    const node = new TestNode().electAndSync();
    pass(node, heartbeatMs, [1, 2]);
    node.core.setDiskIsLow(true);
    pass(node, heartbeatMs, [1, 2]);
    expect(node.core.propose(command)).toEqual({ outcome: "diskIsLow" });
    node.core.setDiskIsLow(false);
    expect(node.core.propose(command)).toMatchObject({ outcome: "accepted" });
  });

  test("can still be elected, and then transfers leadership", () => {
    const node = new TestNode();
    node.core.setDiskIsLow(true);
    node.elect();
    expect(node.core.propose(command)).toEqual({ outcome: "diskIsLow" });
    expect(pass(node, 2 * heartbeatMs, [1])).toEqual([2]);
  });

  test("cancels the transfer and remains leader if the target's disk fills up", () => {
    const { node, sent } = handingOver();
    for (const append of sent) respond(node, append, true);
    expect(pass(node, 4 * maxElectionTimeoutMs, [1, 2])).toEqual([]);
    expect(node.core.propose(command)).toEqual({ outcome: "diskIsLow" });
    const round = node.core.requestRead();
    for (const append of node.appends()) respond(node, append, true);
    expect(node.settle().reads).toMatchObject([{ round }]);
  });

  test("immediately retargets the transfer to a follower that now has free space", () => {
    const { node, sent } = handingOver();
    for (const append of sent) respond(node, append, append.to === 1);
    expect(pass(node, heartbeatMs, [1])).toEqual([2]);
  });

  test("cancels the transfer if space is freed before TimeoutNow is sent", () => {
    const { node, sent } = handingOver();
    node.core.setDiskIsLow(false);
    expect(node.core.propose(command)).toMatchObject({ outcome: "accepted" });
    for (const append of sent) respond(node, append, false);
    expect(pass(node, 2 * maxElectionTimeoutMs)).toEqual([]);
  });

  test("does not cancel the transfer once TimeoutNow is sent", () => {
    const { node, sent } = handingOver();
    const [first, second] = sent;
    respond(node, first!, false);
    expect(node.settle().requests.map(({ request }) => request.type)).toEqual(["TimeoutNow"]);
    respond(node, second!, true);
    for (const append of node.appends()) respond(node, append, true);
    expect(node.core.propose(command)).toEqual({ outcome: "handingOver" });
    expect(pass(node, 4 * maxElectionTimeoutMs, [1, 2])).toEqual([]);
    expect(node.core.propose(command)).toEqual({ outcome: "diskIsLow" });
  });

  test("transfers leadership on request, even if the other disks are nearly full", () => {
    const node = new TestNode().electAndSync();
    pass(node, heartbeatMs, [1, 2]);
    node.core.setDiskIsLow(true);
    expect(node.core.transferLeadership(1)).toBe(true);
    expect(pass(node, heartbeatMs, [1, 2])).toEqual([1]);
  });

  test("is the least preferred target of a requested transfer", () => {
    const node = new TestNode({ clusterSize: 4 }).electAndSync();
    pass(node, heartbeatMs, [1, 2]);
    expect(node.core.transferLeadership(-1)).toBe(true);
    expect(pass(node, heartbeatMs, [1, 2])).toEqual([3]);
    const all = new TestNode().electAndSync();
    pass(all, heartbeatMs, [1, 2]);
    expect(all.core.transferLeadership(-1)).toBe(true);
  });
});

import { describe, expect, test } from "vitest";
import {
  TestNode,
  appendEntries,
  appendsOf,
  maxElectionTimeoutMs,
  heartbeatMs,
  success,
  type OutgoingAppend,
} from "./harness.js";

const command = [new Uint8Array(1)];

/** Lets `ms` pass while followers answer; the disks of the followers `low` are nearly full. */
function pass(node: TestNode, ms: number, low: readonly number[] = []): number[] {
  const timeouts: number[] = [];
  for (let passed = 0; passed < ms; passed += heartbeatMs) {
    node.elapse(heartbeatMs);
    const { requests } = node.settle();
    for (const out of requests) {
      if (out.request.type === "TimeoutNow") timeouts.push(out.to);
      else if ("context" in out) answer(node, out, low.includes(out.to));
    }
  }
  return timeouts;
}

function answer(node: TestNode, { to, context }: OutgoingAppend, diskIsLow: boolean): void {
  const reply = { ...success(node.core.term), avoidLeadership: diskIsLow || undefined };
  node.core.appendEntriesReplied(to, context, reply);
}

/** A leader that hands over to follower 1, which still lacks an entry. */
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
  test("says so in its replies, until there is room again", () => {
    const node = new TestNode();
    expect(node.append(appendEntries({ term: 1 })).avoidLeadership).toBeUndefined();
    node.core.setDiskIsLow(true);
    expect(node.append(appendEntries({ term: 1 }))).toMatchObject({
      success: true,
      avoidLeadership: true,
    });
    node.core.setDiskIsLow(false);
    expect(node.append(appendEntries({ term: 1 })).avoidLeadership).toBeUndefined();
  });

  test("hands leadership to the follower with the longest log of those that have room", () => {
    const node = new TestNode({ clusterSize: 4 }).electAndSync();
    pass(node, heartbeatMs, [3]);
    node.propose("a");
    node.sync([2]);
    node.core.setDiskIsLow(true);
    expect(pass(node, heartbeatMs, [3])).toEqual([2]);
  });

  test("goes on leading while no follower has room; it refuses commands and serves reads", () => {
    const node = new TestNode().elect();
    node.core.setDiskIsLow(true);
    // Nobody has answered in this term yet.
    const first = node.settle();
    expect(first.requests.every(({ request }) => request.type !== "TimeoutNow")).toBe(true);
    for (const append of appendsOf(first)) answer(node, append, true);
    expect(pass(node, 4 * maxElectionTimeoutMs, [1, 2])).toEqual([]);
    expect(node.core.role).toBe("leader");
    expect(node.core.propose(command)).toEqual({ outcome: "diskIsLow" });
    const round = node.core.requestRead();
    const sent = node.appends();
    for (const append of sent) answer(node, append, true);
    expect(node.settle().reads).toMatchObject([{ round }]);
  });

  test("replicates the commands that it accepted before", () => {
    const node = new TestNode().electAndSync();
    pass(node, heartbeatMs, [1, 2]);
    const index = node.propose("a");
    node.core.setDiskIsLow(true);
    pass(node, heartbeatMs, [1, 2]);
    expect(node.core.log.commitIndex).toBe(index);
  });

  test("tries again after a while when a transfer failed", () => {
    const node = new TestNode().electAndSync();
    node.core.setDiskIsLow(true);
    expect(pass(node, 3 * maxElectionTimeoutMs)).toHaveLength(1);
    expect(node.core.propose(command)).toEqual({ outcome: "diskIsLow" });
    expect(pass(node, 2 * maxElectionTimeoutMs)).toHaveLength(1);
  });

  test("takes commands again once there is room", () => {
    const node = new TestNode().electAndSync();
    pass(node, heartbeatMs, [1, 2]);
    node.core.setDiskIsLow(true);
    pass(node, heartbeatMs, [1, 2]);
    expect(node.core.propose(command)).toEqual({ outcome: "diskIsLow" });
    node.core.setDiskIsLow(false);
    expect(node.core.propose(command)).toMatchObject({ outcome: "accepted" });
  });

  test("may be elected all the same, and hands over as a new leader", () => {
    const node = new TestNode();
    node.core.setDiskIsLow(true);
    node.elect();
    expect(node.core.propose(command)).toEqual({ outcome: "diskIsLow" });
    expect(pass(node, 2 * heartbeatMs, [1])).toEqual([2]);
  });

  test("cancels the transfer if the disk of the successor fills up, and goes on leading", () => {
    const { node, sent } = handingOver();
    for (const append of sent) answer(node, append, true);
    expect(pass(node, 4 * maxElectionTimeoutMs, [1, 2])).toEqual([]);
    expect(node.core.propose(command)).toEqual({ outcome: "diskIsLow" });
    const round = node.core.requestRead();
    for (const append of node.appends()) answer(node, append, true);
    expect(node.settle().reads).toMatchObject([{ round }]);
  });

  test("turns to another follower at once if that one has room by now", () => {
    const { node, sent } = handingOver();
    for (const append of sent) answer(node, append, append.to === 1);
    expect(pass(node, heartbeatMs, [1])).toEqual([2]);
  });

  test("cancels the transfer if there is room again before the successor was told", () => {
    const { node, sent } = handingOver();
    node.core.setDiskIsLow(false);
    expect(node.core.propose(command)).toMatchObject({ outcome: "accepted" });
    for (const append of sent) answer(node, append, false);
    expect(pass(node, 2 * maxElectionTimeoutMs)).toEqual([]);
  });

  test("does not cancel the transfer once the successor was told", () => {
    const { node, sent } = handingOver();
    const [first, second] = sent;
    answer(node, first!, false);
    expect(node.settle().requests.map(({ request }) => request.type)).toEqual(["TimeoutNow"]);
    answer(node, second!, true);
    for (const append of node.appends()) answer(node, append, true);
    expect(node.core.propose(command)).toEqual({ outcome: "handingOver" });
    expect(pass(node, 4 * maxElectionTimeoutMs, [1, 2])).toEqual([]);
    expect(node.core.propose(command)).toEqual({ outcome: "diskIsLow" });
  });

  test("hands over when asked to, even if the other disks are nearly full", () => {
    const node = new TestNode().electAndSync();
    pass(node, heartbeatMs, [1, 2]);
    node.core.setDiskIsLow(true);
    expect(node.core.transferLeadership(1)).toBe(true);
    expect(pass(node, heartbeatMs, [1, 2])).toEqual([1]);
  });

  test("is the last choice of a leader that is asked to hand over", () => {
    const node = new TestNode({ clusterSize: 4 }).electAndSync();
    pass(node, heartbeatMs, [1, 2]);
    expect(node.core.transferLeadership(-1)).toBe(true);
    expect(pass(node, heartbeatMs, [1, 2])).toEqual([3]);
    const all = new TestNode().electAndSync();
    pass(all, heartbeatMs, [1, 2]);
    expect(all.core.transferLeadership(-1)).toBe(true);
  });
});

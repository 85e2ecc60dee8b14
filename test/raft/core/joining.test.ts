/** Tests nodes that have lost their votes and acknowledged entries. See `Joining`. */

import { beforeEach, describe, expect, test } from "vitest";
import { Configuration } from "../../../raft/core/configuration.js";
import type { AppendEntries } from "../../../raft/core/index.js";
import { lostEntries } from "../../../raft/core/joining.js";
import { CppPolicy } from "../../../raft/cpp/cppPolicy.js";
import { startCores } from "../../sim/core/cores.js";
import { steadyTuning } from "../../sim/core/coreTuning.js";
import { lateNetwork } from "../../sim/network.js";
import { Prng } from "../../support/prng.js";
import { getSampleSize } from "../../support/thorough.js";
import {
  appendEntries,
  heartbeatMs,
  mismatch,
  requestVote,
  TestNode,
  getVoteRequests,
  type OutgoingAppend,
} from "./harness.js";

const blank = { term: 0, votedFor: -1, joining: true };
const entry = (index: number, term: number) => ({ index, term, command: new Uint8Array(1) });

function append(term: number, admits?: number, count = 0, prevLogIndex = 0): AppendEntries {
  const after = [prevLogIndex, prevLogIndex === 0 ? 0 : term] as const;
  const terms = Array.from({ length: count }, () => term);
  return { ...appendEntries({ term, after, terms }), admits };
}

const candidate = (term: number) => requestVote(term, 2, [100, term], { leadershipTransfer: true });

/** Replies to the node's term queries. `terms` is keyed by peer ID. */
function reportTerms(node: TestNode, terms: Readonly<Record<number, number>>): void {
  for (const { to, request } of getVoteRequests(node.settle())) {
    const term = terms[to];
    if (term === undefined) continue;
    node.core.requestVoteReplied(to, request, {
      type: "RequestVoteReply",
      term,
      voteGranted: false,
      voteState: 2,
    });
  }
}

describe("a node with an empty data directory", () => {
  test("queries all peers for their terms, and neither votes nor campaigns", () => {
    const node = new TestNode({ hardState: blank });
    node.elapse(0);
    const requested = getVoteRequests(node.settle());
    expect(requested.map(({ to, request }) => [to, request.term, request.preVote])).toEqual([
      [1, 0, true],
      [2, 0, true],
    ]);
    expect(node.vote(candidate(4)).voteGranted).toBe(false);
    expect(node.vote({ ...candidate(4), preVote: true }).voteGranted).toBe(false);
    for (let i = 0; i < 20; i++) node.elapse(500);
    expect(node.core.role).toBe("follower");
    expect(node.core.term).toBe(0);
  });

  test("votes once all peers have reported term 0", () => {
    const node = new TestNode({ hardState: blank });
    node.elapse(0);
    reportTerms(node, { 1: 0 });
    expect(node.core.isJoining).toBe(true);
    node.elapse(1000);
    reportTerms(node, { 2: 0 });
    expect(node.core.isJoining).toBe(false);
    expect(node.settle().hardState).toEqual({ term: 0, votedFor: -1 });
    expect(node.vote(candidate(1)).voteGranted).toBe(true);
  });

  test("votes at once if it is in the cluster's first member list, unless it has seen a term", () => {
    const first = Configuration.of([0, 1, 2]).record;
    const [founder, rebuilt] = [0, 1].map(
      (term) => new TestNode({ hardState: { ...blank, term } }),
    );
    for (const node of [founder!, rebuilt!]) node.core.bootstrap(first);
    expect([founder!.core.isJoining, rebuilt!.core.isJoining]).toEqual([false, true]);
  });

  test.each([
    ["the first member of a new cluster requests pre-votes at once", {}, true],
    ["another member waits for its election timeout", { id: 1 }, false],
    ["a first member that avoids leadership waits", { avoidLeadership: true }, false],
    ["a first member with C++ peers waits", { peerPolicy: new CppPolicy() }, false],
  ])("%s", (_, setup, isEarly) => {
    const node = new TestNode({ hardState: blank, ...setup });
    node.core.bootstrap(Configuration.of([0, 1, 2]).record);
    node.settle();
    // The second round is for peers that had not entered the cluster yet.
    for (let round = 0; round < 2; round++) {
      node.elapse(heartbeatMs);
      const preVotes = getVoteRequests(node.settle()).filter(({ request }) => request.preVote);
      expect(preVotes.length).toBe(isEarly ? 2 : 0);
    }
    expect(node.core.term).toBe(0);
  });

  test("does not bootstrap a new cluster after learning of an existing one", () => {
    const node = new TestNode({ hardState: blank });
    node.elapse(0);
    node.core.bootstrap({ ...Configuration.of([0, 1, 2]).record, index: 7 });
    reportTerms(node, { 1: 0, 2: 0 });
    expect(node.core).toMatchObject({ isJoining: true, term: 1 });
  });

  test("is admitted by a leader of the highest term, and grants no other vote in that term", () => {
    const node = new TestNode({ hardState: blank });
    node.elapse(0);
    reportTerms(node, { 1: 3, 2: 5 });
    expect(node.append(append(4)).success).toBe(false);
    const { joining: nonce } = node.append(append(5, undefined, 3));
    expect(nonce).toBeGreaterThan(0);
    expect(node.append(append(5, nonce! + 1, 0, 3)).joining).toBe(nonce);
    expect(node.append(append(5, nonce, 0, 9)), "a log that does not match").toMatchObject({
      success: false,
      joining: nonce,
    });
    expect(node.append(append(5, nonce, 0, 3)).joining).toBeUndefined();
    expect(node.vote(candidate(5)).voteGranted).toBe(false);
    expect(node.vote(candidate(6)).voteGranted).toBe(true);
  });

  test("is still joining after a restart, even if its log starts with a single-node configuration", () => {
    const node = new TestNode({ clusterSize: 1, hardState: blank, entries: [entry(1, 1)] });
    node.elapse(10_000);
    node.settle();
    expect(node.core).toMatchObject({ role: "follower", isJoining: true });
  });

  test("rejoins when the leader reports that it lost entries", () => {
    const node = new TestNode({ entries: [entry(1, 2)] });
    const { joining } = node.append({ ...append(2, lostEntries, 0, 0) });
    expect(joining).toBeGreaterThan(0);
    expect(node.core.isJoining).toBe(true);
    expect(node.vote(candidate(9)).voteGranted).toBe(false);
  });

  test("is still joining after a restart if the leader reported that it lost entries", () => {
    const node = new TestNode({ entries: [entry(1, 2)] });
    node.core.appendEntries(append(2, lostEntries), 1);
    const { hardState, entries } = node.settle();
    expect(hardState).toEqual({ term: 2, votedFor: -1, joining: true });
    const restarted = new TestNode({ entries: [entry(1, 2), ...entries], hardState: hardState! });
    expect(restarted.vote(candidate(9)).voteGranted).toBe(false);
  });

  test("keeps its vote for the current term if it still has it", () => {
    const node = new TestNode({ entries: [entry(1, 2)], hardState: { term: 2, votedFor: 2 } });
    const { joining: nonce } = node.append({ ...append(2, lostEntries, 0, 0) });
    node.elapse(0);
    reportTerms(node, { 1: 2, 2: 2 });
    node.core.appendEntries(append(2, nonce, 0, 0), 99);
    expect(node.settle().hardState).toEqual({ term: 2, votedFor: 2 });
    expect(node.core.isJoining).toBe(false);
  });

  test("votes immediately in a single-node cluster", () => {
    const node = new TestNode({ clusterSize: 1, hardState: blank });
    node.elapse(0);
    node.settle();
    node.elapse(0);
    node.settle();
    expect(node.core.role).toBe("leader");
  });
});

function createLeader(): TestNode {
  const node = new TestNode({ clusterSize: 3 }).elect();
  for (const sent of node.appends()) node.acknowledge(sent);
  return node;
}

describe("a leader", () => {
  describe("admits a joining follower once an entry appended after it joined is", () => {
    const joining = 77;
    let node: TestNode;
    let toOther: OutgoingAppend[];

    /** Runs one heartbeat interval in which follower 1 replies to everything. Returns true if it was admitted. */
    function beat(success = true): boolean {
      node.elapse(heartbeatMs);
      const sent = node.appends();
      toOther.push(...sent.filter(({ to }) => to === 2));
      const reply = mismatch(node.core.term, 1);
      const toFirst = sent.filter(({ to }) => to === 1);
      for (const { context } of toFirst)
        node.core.appendEntriesReplied(1, context, { ...reply, success, joining });
      return toFirst.some(({ request }) => request.admits === joining);
    }

    beforeEach(() => {
      node = new TestNode({ clusterSize: 3 }).electAndSync();
      toOther = [];
      beat(false);
    });

    test("committed without it", () => {
      expect(node.core.log.lastIndex).toBe(2);
      for (let beats = 0; beats < 5; beats++) expect(beat()).toBe(false);
      expect(node.core.followers()[0]).toMatchObject({ joining: true, matchIndex: 2 });
      expect(node.core.log.commitIndex).toBe(1);
      for (const sent of toOther) node.acknowledge(sent);
      expect(node.core.log.commitIndex).toBe(2);
      expect(beat()).toBe(true);
    });

    test("in its log", () => {
      for (let beats = 0; beats < 5; beats++) expect(beat(false)).toBe(false);
      for (const sent of toOther) node.acknowledge(sent);
      expect(node.core.log.commitIndex).toBe(2);
      while (node.core.followers()[0]!.matchIndex < 2) expect(beat()).toBe(false);
      expect(beat()).toBe(true);
    });
  });

  test("drops a late reply that a follower sent before it lost its disk", () => {
    const node = new TestNode({ clusterSize: 5 }).electAndSync();
    const toFirst = (): OutgoingAppend => node.appends().find(({ to }) => to === 1)!;
    node.elapse(heartbeatMs);
    const overtaken = toFirst();
    node.propose("a");
    const last = toFirst();
    const reply = { type: "AppendEntriesReply", term: node.core.term, updateNextIndex: 1 } as const;
    // The follower accepted the entry and crashed. The delayed heartbeat arrived after its restart.
    node.core.appendEntriesReplied(1, overtaken.context, { ...reply, success: false, joining: 77 });
    node.core.appendEntriesReplied(1, last.context, { ...reply, success: true });
    expect(node.core.followers()[0]).toMatchObject({ joining: true, matchIndex: 0 });
  });

  test("detects that a follower lost acknowledged entries", () => {
    const node = createLeader();
    node.elapse(25);
    for (const { to, context } of node.appends()) {
      node.core.appendEntriesReplied(to, context, {
        ...mismatch(node.core.term, 1),
        success: to !== 1,
      });
    }
    expect(node.core.followers()[0]).toMatchObject({ joining: true, matchIndex: 0 });
    node.elapse(25);
    const toLost = node.appends().filter(({ to }) => to === 1);
    expect(toLost.map(({ request }) => request.admits)).toContain(lostEntries);
  });

  test("keeps replicating to a joining follower after a late reply from its old process", () => {
    const node = new TestNode({ clusterSize: 3 }).elect();
    const toFirst = (): OutgoingAppend => node.appends().find(({ to }) => to === 1)!;
    const { term } = node.core;
    const rejected = { type: "AppendEntriesReply" as const, term, success: false };
    const success = { ...rejected, success: true, updateNextIndex: 0 };
    const probe = toFirst();
    node.elapse(heartbeatMs);
    const beat = toFirst();
    expect(beat.request.entries).toEqual([]);
    // The earlier probe was rejected by a process that then crashed and lost its disk.
    node.core.appendEntriesReplied(1, beat.context, { ...success, joining: 77 });
    node.core.appendEntriesReplied(1, probe.context, { ...rejected, updateNextIndex: 1 });
    for (let i = 0; i < 4; i++) {
      node.elapse(heartbeatMs);
      for (const { to, context } of node.appends())
        if (to === 1) node.core.appendEntriesReplied(1, context, { ...success, joining: 77 });
    }
    expect(node.core.followers()[0]).toMatchObject({ joining: true, matchIndex: 2 });
  });

  test("does not infer data loss from a stale rejection", () => {
    const node = new TestNode({
      clusterSize: 3,
      peerPolicy: new CppPolicy(),
      snapshot: { index: 6, term: 2 },
      hardState: { term: 2, votedFor: -1 },
    }).elect();
    const rejected = { type: "AppendEntriesReply" as const, term: node.core.term, success: false };
    const toFirst = (): OutgoingAppend => node.appends().find(({ to }) => to === 1)!;
    // Backtrack from the end of the log until a snapshot is needed.
    node.core.appendEntriesReplied(1, toFirst().context, { ...rejected, updateNextIndex: 1 });
    node.elapse(heartbeatMs);
    const late = toFirst();
    expect([late.request.prevLogIndex, late.request.entries]).toEqual([7, []]);
    expect(node.core.followers()[0]!.state).toBe("snapshot");
    node.core.snapshotSent(1, node.core.term, { index: 7, term: node.core.term }, true);
    expect(node.core.followers()[0]!.matchIndex).toBe(7);
    // This request was rejected before the snapshot was installed, and its reply was delayed.
    node.core.appendEntriesReplied(1, late.context, { ...rejected, updateNextIndex: 1 });
    expect(node.core.followers()[0]).toMatchObject({ joining: false, matchIndex: 7 });
  });
});

/**
 * Wipes nodes one at a time under load, while messages are dropped, delayed and reordered. The next node is wiped once
 * the previous one is a voter again. Returns the number of nodes wiped and readmitted.
 */
function wipeNodes(seed: number, votesAtOnce = false): number {
  const prng = new Prng(seed);
  const cluster = startCores(prng.pick([3, 3, 5]), seed, {
    node: { ...steadyTuning.node, maxAppendEntries: prng.pick([1, 4]), maxInflightAppends: 4 },
    network: { ...lateNetwork, maxDelayMs: 5, lossChance: 0.03, slowChance: 0.15, maxSlowMs: 300 },
    rpc: { timeoutMs: 100, refusalChance: 0, duplicatesReplies: true },
    workload: { ...steadyTuning.workload, maxIntervalMs: 100 },
  });
  const { invariants } = cluster;
  cluster.kind.startLoad();
  expect(cluster.runFor(30_000, () => invariants.commitIndex >= 3)).toBe(true);
  let readmitted = 0;
  for (; cluster.clock.now < 3_000; readmitted++) {
    cluster.runFor(prng.between(0, 300));
    // Favor the leader, since only it knows the latest commit index.
    const node = (prng.chance(0.5) ? cluster.leader : undefined) ?? prng.pick(cluster.nodes);
    const { index, term } = invariants.committedEntry(invariants.commitIndex)!;
    node.wipe();
    if (votesAtOnce) node.durable.hardState = { term: 0, votedFor: -1 };
    node.start();
    const isReadmitted = cluster.runFor(60_000, () => !node.isJoining);
    expect(isReadmitted, `seed ${seed}`).toBe(true);
    expect(votesAtOnce || node.durable.holds(index, term), `seed ${seed}`).toBe(true);
  }
  invariants.checkAll();
  return readmitted;
}

describe("clusters whose nodes lose their disks, one after the other", () => {
  test("elect one leader in each term and keep committed entries", () => {
    let readmitted = 0;
    for (let seed = 1; seed <= getSampleSize(200); seed++) readmitted += wipeNodes(seed);
    expect(readmitted).toBeGreaterThan(getSampleSize(200));
  });

  test("lose committed entries if wiped nodes vote immediately", () => {
    expect(() => {
      for (let seed = 1; seed <= 60; seed++) wipeNodes(seed, true);
    }).toThrow(/is committed, but durable only on nodes/);
  });
});

import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { entryOverheadBytes } from "../../../raft/core/index.js";
import { CppPolicy, appendBytesSafe } from "../../../raft/cpp/cppPolicy.js";
import { clampCommitIndex } from "../../../raft/cpp/maybeCppPeer.js";
import { Prng } from "../../support/prng.js";
import { getSampleSize } from "../../support/thorough.js";
import {
  appendEntries,
  heartbeatMs,
  createLog,
  mismatch,
  rejected,
  requestVote,
  success,
  TestNode,
  getVoteRequests,
  type OutgoingAppend,
} from "../core/harness.js";
import { ElectionCluster, replyToCppLeader } from "./cppElections.js";
import { CppNode } from "./cppNode.js";

/** A leader whose followers may be C++ nodes. Its term is 1, 4, 7, etc.: see `CppPolicy.nextTerm`. */
function leader(terms: readonly number[] = [], setup = {}): TestNode {
  return new TestNode({ peerPolicy: new CppPolicy(), entries: createLog(terms), ...setup }).elect();
}

const to = (sent: readonly OutgoingAppend[], id: number): OutgoingAppend[] =>
  sent.filter((append) => append.to === id);

/** Summarizes each request to node 1: prevLogIndex, entry count and commit index. */
function sentTo1(node: TestNode): string[] {
  return to(node.appends(), 1).map(({ request }) => {
    const { prevLogIndex, entries, leaderCommit } = clampCommitIndex(request);
    return `${prevLogIndex}+${entries.length} c${leaderCommit}`;
  });
}

describe("at most one request is in flight per follower", () => {
  test("proposals and heartbeats wait for the reply", () => {
    const node = leader();
    const [first] = to(node.appends(), 1);
    node.propose("a");
    node.propose("b");
    node.elapse(heartbeatMs);
    expect(sentTo1(node)).toEqual([]);
    node.core.appendEntriesReplied(1, first!.context, success(1));
    expect(sentTo1(node)).toEqual(["1+2 c1"]);
  });

  test("a read waits for the reply, too", () => {
    const node = leader();
    node.sync();
    node.propose("a");
    const [append] = to(node.appends(), 1);
    const round = node.core.requestRead();
    expect(sentTo1(node)).toEqual([]);
    node.core.appendEntriesReplied(1, append!.context, success(1));
    const [beat] = to(node.appends(), 1);
    expect(beat!.request).toMatchObject({ prevLogIndex: 2, entries: [] });
    node.core.appendEntriesReplied(1, beat!.context, success(1));
    expect(node.settle().reads).toEqual([{ round, index: 1 }]);
  });

  test("a batch is filled up to the byte limit", () => {
    const node = leader([], { maxAppendBytes: 3 * (1 + entryOverheadBytes) });
    node.sync();
    node.propose("a", "b", "c", "d", "e", "f", "g");
    const sizes: number[] = [];
    for (let [sent] = to(node.appends(), 1); sent !== undefined; [sent] = to(node.appends(), 1)) {
      sizes.push(sent.request.entries.length);
      node.acknowledge(sent);
    }
    expect(sizes).toEqual([3, 3, 1]);
  });
});

/** A command whose entry fills the smallest batch. */
const command = "x".repeat(appendBytesSafe - entryOverheadBytes);

/** Returns the entry count of each batch sent to node 1, dropping batches with more than `most` entries. */
function batches(node: TestNode, most: number): number[] {
  const seen: number[] = [];
  for (let i = 0; i < 60; i++) {
    const [sent] = to(node.appends(), 1);
    if (sent === undefined) {
      if (node.core.followers()[0]!.matchIndex === node.core.log.lastIndex) break;
      node.elapse(heartbeatMs);
      continue;
    }
    seen.push(sent.request.entries.length);
    if (sent.request.entries.length > most) node.core.appendEntriesFailed(sent.to, sent.context);
    // After a loss the leader probes from the end of its log.
    else if (sent.request.prevLogIndex > node.core.followers()[0]!.matchIndex)
      node.core.appendEntriesReplied(
        1,
        sent.context,
        mismatch(1, node.core.followers()[0]!.matchIndex + 1),
      );
    else node.acknowledge(sent);
  }
  return seen.filter((size) => size > 0);
}

describe("batches", () => {
  test("start small and double in size", () => {
    const node = leader();
    node.sync();
    node.propose(...Array.from({ length: 101 }, () => command));
    expect(batches(node, 100)).toEqual([1, 2, 4, 8, 16, 32, 38]);
  });

  test("shrink to the initial size after a loss, and the follower catches up", () => {
    const node = leader();
    node.sync();
    node.propose(...Array.from({ length: 100 }, () => command));
    const seen = batches(node, 10);
    expect(seen.slice(0, 8)).toEqual([1, 2, 4, 8, 16, 1, 2, 4]);
    expect(seen.filter((size) => size > 10).length).toBeLessThan(4);
    expect(node.core.followers()[0]!.matchIndex).toBe(node.core.log.lastIndex);
  });
});

test("leaderCommit never exceeds the request's last entry, since a C++ node would commit unverified entries", () => {
  const node = leader([1, 1, 1], { maxAppendBytes: 1 });
  const [first, second] = node.appends();
  node.acknowledge(second!);
  expect(node.core.log.commitIndex).toBe(4);
  node.core.appendEntriesReplied(1, first!.context, mismatch(4, 2));
  expect(sentTo1(node)).toEqual(["1+1 c2"]);
});

describe("after a lost reply", () => {
  test("probing starts at the leader's last index and follows UpdateNextIndex down", () => {
    const node = leader([1, 1, 1]);
    const [sent] = to(node.appends(), 1);
    node.core.appendEntriesFailed(1, sent!.context);
    node.elapse(heartbeatMs);
    const [probe] = to(node.appends(), 1);
    expect(probe!.request).toMatchObject({ prevLogIndex: 4, entries: [] });
    node.core.appendEntriesReplied(1, probe!.context, mismatch(4, 2));
    expect(sentTo1(node)).toEqual(["1+3 c0"]);
  });

  test("probing also starts at the last index for an up-to-date follower", () => {
    const node = leader([1, 1, 1]);
    node.sync();
    node.propose("a");
    const [sent] = to(node.appends(), 1);
    node.core.appendEntriesFailed(1, sent!.context);
    node.elapse(heartbeatMs);
    expect(sentTo1(node)).toEqual(["5+0 c4"]);
  });

  test("only probes are sent until one gets a reply", () => {
    const node = leader([1, 1, 1]);
    const [sent] = to(node.appends(), 1);
    node.core.appendEntriesFailed(1, sent!.context);
    node.propose("a");
    node.elapse(heartbeatMs);
    expect(sentTo1(node)).toHaveLength(1);
    node.elapse(heartbeatMs);
    expect(sentTo1(node)).toEqual([]);
  });
});

test("a restarted follower is resent the whole log while proposals continue", () => {
  const node = leader();
  node.sync();
  node.propose("a", "b");
  node.sync();
  const restarted = new CppNode(1);
  for (let i = 0; i < 20; i++) {
    node.propose(`${i}`);
    for (const sent of node.appends()) {
      if (sent.to !== 1) node.acknowledge(sent);
      else node.core.appendEntriesReplied(1, sent.context, restarted.append(sent.request));
    }
    node.elapse(heartbeatMs);
  }
  expect(restarted.crashReason).toBe("");
  expect(restarted.lastIndex).toBeGreaterThan(20);
  expect(node.core.followers()[0]!.matchIndex).toBe(restarted.lastIndex);
});

test("heartbeats to a follower that awaits a snapshot use the leader's last index", () => {
  const node = leader([1, 1, 1, 1]);
  const [first, second] = node.appends();
  node.acknowledge(second!);
  node.core.compact(4);
  node.core.appendEntriesReplied(1, first!.context, mismatch(4, 2));
  expect(node.settle().snapshots).toEqual([{ to: 1, term: 4 }]);
  node.elapse(heartbeatMs);
  expect(sentTo1(node)).toEqual(["5+0 c5"]);
});

function joining(): TestNode {
  const node = new TestNode({ hardState: { term: 0, votedFor: -1, joining: true } });
  node.elapse(0);
  return node;
}

function receive(node: TestNode, terms: readonly number[]): void {
  const requested = getVoteRequests(node.settle());
  for (const { to: peer, request } of requested)
    node.core.requestVoteReplied(peer, request, rejected(terms[peer - 1]!));
}

const entries = (after: readonly [number, number], terms: readonly number[]) =>
  appendEntries({ term: 3, after, terms });

describe("under a C++ leader a joining node votes", () => {
  test("only after all peers have reported their terms", () => {
    const node = joining();
    expect(replyToCppLeader(node, entries([0, 0], [3]))).toMatchObject({ success: true });
    expect(node.core.isJoining).toBe(true);
    expect(replyToCppLeader(node, entries([1, 3], [])).joining).toBeDefined();
  });

  test("once it has received the whole log", () => {
    const node = joining();
    receive(node, [3, 2]);
    const rejection = replyToCppLeader(node, entries([2, 3], [3]));
    expect(rejection).toEqual(mismatch(3, 1));
    expect(node.core.isJoining).toBe(true);
    expect(replyToCppLeader(node, entries([0, 0], [3, 3, 3]))).toEqual(success(3));
    expect(node.core.isJoining).toBe(false);
    expect(node.vote(requestVote(3, 2, [9, 3])).voteGranted).toBe(false);
  });

  test("not if a later leader has replaced this one", () => {
    const node = joining();
    receive(node, [3, 4]);
    expect(replyToCppLeader(node, entries([0, 0], [3]))).toMatchObject({ success: false, term: 4 });
    expect(node.core.isJoining).toBe(true);
  });
});

/** A TypeScript node and its peer policy. */
interface Voter {
  readonly node: TestNode;
  readonly policy: CppPolicy;
}

function voter(): Voter {
  const policy = new CppPolicy();
  return { policy, node: new TestNode({ peerPolicy: policy, entries: createLog([4]) }) };
}

/** Creates a follower of node 1, a C++ node that is the leader of term 4. */
function followerInTerm4(): Voter {
  const follower = voter();
  follower.node.append(appendEntries({ term: 4, from: 1, after: [1, 4] }));
  return follower;
}

/** Runs a pre-vote in which the C++ nodes report `terms`, and returns the node's resulting role. */
function preVote({ node, policy }: Voter, terms: Readonly<Record<number, number>>): string {
  node.elapse(node.core.nextDeadline - node.now);
  for (const { to: peer, request } of getVoteRequests(node.settle())) {
    const term = terms[peer];
    if (!request.preVote || term === undefined) continue;
    const reply = { ...rejected(term), voteGranted: policy.wouldGrantPreVote(term, request) };
    node.core.requestVoteReplied(peer, request, reply);
  }
  // A candidate saves its own vote.
  node.settle();
  return node.core.role;
}

describe("in a pre-vote, a C++ node", () => {
  test("counts as a rejection while it is in the term of a known leader", () => {
    const follower = followerInTerm4();
    const { node } = follower;
    expect(preVote(follower, { 1: 4, 2: 4 })).toBe("follower");
    expect(preVote(follower, { 2: 4 })).toBe("pre-candidate");
    expect(node.core.term).toBe(4);
  });

  test("is not counted if it does not reply", () => {
    const follower = followerInTerm4();
    const { node } = follower;
    node.core.peerDown(1);
    expect(preVote(follower, {})).toBe("pre-candidate");
  });

  test("counts as a grant once the leader's process has exited, even if that is detected late", () => {
    const follower = followerInTerm4();
    const { node } = follower;
    node.core.peerDown(1);
    expect(preVote(follower, { 2: 4 })).toBe("candidate");
    const late = followerInTerm4();
    expect(preVote(late, { 2: 4 })).toBe("pre-candidate");
    late.node.core.peerDown(1);
    expect(preVote(late, { 2: 4 })).toBe("candidate");
  });

  test("counts as a grant if it has requested votes itself", () => {
    const follower = followerInTerm4();
    const { node } = follower;
    node.elapse(350);
    expect(node.vote(requestVote(5, 2)).voteGranted).toBe(false);
    expect(preVote(follower, { 2: 5 })).toBe("candidate");
    expect(node.core.term).toBe(7);
  });

  test("in a newer term causes this node to adopt the term and retry", () => {
    const follower = followerInTerm4();
    const { node } = follower;
    expect(preVote(follower, { 2: 5 })).toBe("follower");
    expect(preVote(follower, { 2: 5 })).toBe("candidate");
    expect(node.core.term).toBe(7);
  });

  test("in an older term counts as a grant, since it is not following the current leader", () => {
    expect(preVote(followerInTerm4(), { 2: 3 })).toBe("candidate");
  });

  test("counts as a grant in a term in which this node lost an election", () => {
    const follower = followerInTerm4();
    const { node } = follower;
    node.core.peerDown(1);
    expect(preVote(follower, { 2: 4 })).toBe("candidate");
    expect(preVote(follower, { 2: 7 })).toBe("candidate");
    expect(node.core.term).toBe(10);
  });
});

const seeds = Array.from({ length: 50 }, (_, seed) => seed);

function electionCluster(seed: number, ...terms: readonly (readonly number[])[]): ElectionCluster {
  const prng = new Prng(seed);
  return new ElectionCluster(terms, () => prng.float());
}

/** Creates a cluster of one TypeScript node and two C++ nodes, with a C++ leader. */
function ledByCppNode(seed: number): { cluster: ElectionCluster; leaderId: number } {
  const cluster = electionCluster(seed, [1], [1], [1]);
  cluster.paused.add(0);
  expect(cluster.run(3_000, () => cluster.leaders.length === 1)).toBe(true);
  const [leaderId] = cluster.leaders as [number];
  cluster.paused.delete(0);
  expect(cluster.run(100, () => cluster.node.core.currentLeader === leaderId)).toBe(true);
  return { cluster, leaderId };
}

const maxElectMs = 6_000;
const minuteMs = 60_000;

describe("a TypeScript node and two C++ nodes", () => {
  test.each([
    ["new", [[], [], []]],
    [
      "identical logs",
      [
        [1, 1],
        [1, 1],
        [1, 1],
      ],
    ],
    ["the C++ nodes were restarted, and are empty", [[1, 1, 9], [], []]],
    ["a C++ node has the longest log", [[1], [1, 2], [1]]],
  ] as const)("elect a leader: %s", (_name, terms) => {
    for (const seed of seeds) {
      const cluster = electionCluster(seed, ...terms);
      expect(cluster.run(maxElectMs, () => cluster.leaders.length > 0)).toBe(true);
      cluster.run(maxElectMs);
      expect(cluster.leaders).toHaveLength(1);
    }
  });

  test.each([true, false])(
    "elect a leader after the C++ leader fails (failure detected by the TypeScript node: %s)",
    (known) => {
      for (const seed of seeds) {
        const { cluster, leaderId } = ledByCppNode(seed);
        cluster.paused.add(leaderId);
        if (known) cluster.node.core.peerDown(leaderId);
        expect(cluster.run(maxElectMs, () => cluster.leaders.length > 0)).toBe(true);
      }
    },
  );

  test.each([
    ["is unreachable from the leader", (leaderId: number) => [`${leaderId}>0`]],
    ["is partitioned from the leader", (leaderId: number) => [`${leaderId}>0`, `0>${leaderId}`]],
    ["is unreachable from all peers", () => ["1>0", "2>0"]],
    ["is isolated", () => ["1>0", "2>0", "0>1", "0>2"]],
  ])(
    "keep a C++ leader while the TypeScript node %s, and after the partition heals",
    (_name, cuts) => {
      for (const seed of seeds.slice(0, 10)) {
        const { cluster, leaderId } = ledByCppNode(seed);
        const { term } = cluster.node.core;
        for (const cut of cuts(leaderId)) cluster.cut.add(cut);
        cluster.run(minuteMs);
        cluster.cut.clear();
        expect(cluster.run(1_000, () => cluster.node.core.currentLeader === leaderId)).toBe(true);
        expect([cluster.leaders, cluster.node.core.term]).toEqual([[leaderId], term]);
      }
    },
  );

  test("keep a C++ leader when the TypeScript node restarts and receives no messages", () => {
    const follower = voter();
    for (let i = 0; i < 100; i++) preVote(follower, { 1: 4, 2: 4 });
    expect(follower.node.core.term).toBe(4);
  });
});

const event = fc.oneof(
  { weight: 4, arbitrary: fc.constant("propose" as const) },
  { weight: 8, arbitrary: fc.constant("deliver" as const) },
  { weight: 2, arbitrary: fc.constant("lose request" as const) },
  { weight: 2, arbitrary: fc.constant("lose reply" as const) },
  { weight: 3, arbitrary: fc.constant("wait" as const) },
  { weight: 1, arbitrary: fc.constant("read" as const) },
  { weight: 1, arbitrary: fc.constant("restart" as const) },
);

type Event = typeof event extends fc.Arbitrary<infer Name> ? Name : never;

function step(cluster: ElectionCluster, what: Event, at: number): void {
  const { node } = cluster;
  const follower = cluster.cppNodes[at]!;
  if (what === "propose") node.propose(`x${node.core.log.lastIndex}`);
  else if (what === "wait") node.elapse(heartbeatMs);
  else if (what === "read") node.core.requestRead();
  else if (what === "restart") follower.restart();
  // By default, a C++ node takes a snapshot every 50 bytes.
  else if (cluster.deliver(follower.id, what)) follower.takeSnapshot();
  cluster.send();
}

test("under arbitrary message loss, no C++ node crashes and all logs converge", () => {
  fc.assert(
    fc.property(
      fc.nat(6),
      fc.tuple(fc.nat(6), fc.nat(6)),
      fc.tuple(fc.nat(3), fc.nat(3)),
      fc.array(fc.tuple(event, fc.nat(1)), { maxLength: 120 }),
      (common, kept, tails, steps) => {
        // All logs share a prefix; some end with entries from an earlier leader.
        const terms = Array.from({ length: common }, (_, i) => (i < 3 ? 1 : 2));
        const logs = kept.map((length, i) =>
          length < common
            ? terms.slice(0, length)
            : [...terms, ...Array<number>(tails[i]!).fill(3)],
        );
        const cluster = new ElectionCluster([terms, ...logs], () => 0.5, { term: 4, votedFor: -1 });
        const { node, cppNodes: followers } = cluster;
        // The entries from the earlier leader are not committed.
        for (const follower of followers)
          follower.commitIndex = Math.min(follower.lastIndex, common);
        node.elect();
        cluster.send();
        for (const [what, at] of steps) {
          step(cluster, what, at);
          expect(followers.map(({ crashReason: ended }) => ended)).toEqual(["", ""]);
        }
        for (let i = 0; i < 200; i++) step(cluster, i % 4 < 2 ? "deliver" : "wait", i % 2);
        const { log } = node.core;
        expect(log.commitIndex).toBe(log.lastIndex);
        for (const follower of followers) {
          expect(follower.crashReason).toBe("");
          expect(follower.commitIndex).toBe(log.lastIndex);
          for (let index = 1; index <= log.lastIndex; index++)
            expect(follower.entries[index - 1]).toEqual(log.entry(index));
        }
      },
    ),
    { numRuns: getSampleSize(300) },
  );
});

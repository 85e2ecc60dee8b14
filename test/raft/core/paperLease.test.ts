import { describe, expect, test } from "vitest";
import {
  TestNode,
  appendEntries,
  maxElectionTimeoutMs,
  minElectionTimeoutMs,
  heartbeatMs,
  createLog,
  rejected,
  requestVote,
  type Setup,
} from "./harness.js";

const lease = { readMode: "lease" } as const;

/** Creates a leader whose lease starts now. */
function leader(setup: Setup = {}): TestNode {
  return new TestNode({ ...lease, ...setup }).electAndSync();
}

/** Creates node 0 as a follower that has replied to node 1, the leader of term 4. */
function follower(setup: Setup = {}): TestNode {
  const node = new TestNode({ ...lease, hardState: { term: 4, votedFor: 1 }, ...setup });
  node.elapse(minElectionTimeoutMs);
  node.append(appendEntries({ term: 4, from: 1 }));
  return node;
}

/** Returns true if a lease read is served `ms` from now. */
function reads(node: TestNode, ms = 0): boolean {
  const read = node.core.leaseRead(node.now + ms);
  return read !== null && node.core.leaseHolds(read, node.now + ms);
}

function createVoteRequest(term: number, kind: Parameters<typeof requestVote>[3] = {}) {
  return requestVote(term, 2, [9, 9], kind);
}

describe("a leader under its lease (thesis §6.4.1)", () => {
  test("serves reads at the commit index without sending messages", () => {
    const node = leader();
    node.propose("a");
    node.sync();
    expect(node.core.leaseRead(node.now)).toEqual({ index: 2, term: 1 });
    expect(node.core.hasReady()).toBe(false);
  });

  test('there is no lease unless readMode is "lease"', () => {
    expect(reads(new TestNode().electAndSync())).toBe(false);
  });

  test("the lease lasts one election timeout from when the heartbeat was sent", () => {
    const node = leader();
    node.elapse(heartbeatMs);
    const beats = node.appends();
    node.now += 100;
    node.core.tick(node.now);
    for (const beat of beats) node.acknowledge(beat);
    expect(reads(node, minElectionTimeoutMs - 101)).toBe(true);
    expect(reads(node, minElectionTimeoutMs - 100)).toBe(false);
  });

  test("a larger clock drift bound shortens the lease", () => {
    const node = leader({ maxLeaseClockDriftPpm: 500_000 });
    expect(reads(node, minElectionTimeoutMs / 1.5 - 1)).toBe(true);
    expect(reads(node, minElectionTimeoutMs / 1.5)).toBe(false);
  });

  test("the lease requires replies from a majority", () => {
    const node = leader({ clusterSize: 5 });
    node.elapse(minElectionTimeoutMs);
    const beats = node.appends();
    node.acknowledge(beats[0]!);
    expect(reads(node)).toBe(false);
    node.acknowledge(beats[1]!);
    expect(reads(node)).toBe(true);
  });

  test("a new leader has no lease until it commits an entry in its term (§6.4)", () => {
    const node = new TestNode({ ...lease, entries: createLog([1, 1]) }).elect();
    const probes = node.appends();
    node.elapse(heartbeatMs);
    // Heartbeats confirm leadership, but not what earlier leaders committed.
    for (const beat of node.appends()) node.acknowledge(beat);
    expect(reads(node)).toBe(false);
    for (const probe of probes) node.acknowledge(probe);
    expect(reads(node)).toBe(true);
  });

  test("a single node always holds the lease", () => {
    const node = new TestNode({ ...lease, clusterSize: 1 });
    node.elapse(0);
    node.settle();
    expect(reads(node, 1_000_000)).toBe(true);
  });

  test("only the leader holds a lease", () => {
    expect(reads(follower())).toBe(false);
  });
});

describe("a leader that was paused", () => {
  test("discards a value if the pause fell between the lease check and the read", () => {
    const node = leader();
    const read = node.core.leaseRead(node.now)!;
    expect(node.core.leaseHolds(read, node.now + minElectionTimeoutMs)).toBe(false);
  });

  test("has no lease even before the core's clock is advanced", () => {
    const node = leader();
    expect(reads(node, 10 * maxElectionTimeoutMs)).toBe(false);
    expect(node.core.role).toBe("leader");
  });

  test("does not renew the lease with replies that were buffered in its sockets", () => {
    const node = leader();
    node.elapse(heartbeatMs);
    const beats = node.appends();
    node.now += minElectionTimeoutMs;
    for (const beat of beats) node.acknowledge(beat);
    expect(reads(node)).toBe(false);
  });

  test("discards a value read under an earlier lease after it is re-elected", () => {
    const node = leader();
    const read = node.core.leaseRead(node.now)!;
    node.append(appendEntries({ term: 2, from: 2, after: [1, 1], terms: [2] }));
    node.electAndSync();
    expect(reads(node)).toBe(true);
    expect(node.core.leaseHolds(read, node.now)).toBe(false);
  });
});

describe("a leadership transfer invalidates the lease (thesis §6.4.1)", () => {
  test("as soon as it starts", () => {
    const node = leader();
    node.propose("a");
    node.appends();
    const read = node.core.leaseRead(node.now)!;
    node.core.transferLeadership(1);
    expect(node.core.leaseHolds(read, node.now)).toBe(false);
  });

  test("for the rest of the term once TimeoutNow is sent", () => {
    const node = leader();
    node.core.transferLeadership(1);
    for (let waited = 0; waited < 4 * maxElectionTimeoutMs; waited += heartbeatMs) {
      node.elapse(heartbeatMs);
      node.sync();
      expect(reads(node)).toBe(false);
    }
    expect(node.propose("a")).toBe(2);
  });

  test("but not permanently if TimeoutNow was never sent", () => {
    const node = leader();
    node.propose("a");
    node.sync([2]);
    node.core.transferLeadership(1);
    for (let waited = 0; waited < maxElectionTimeoutMs; waited += heartbeatMs) {
      node.elapse(heartbeatMs);
      node.sync([2]);
    }
    expect(reads(node)).toBe(true);
  });
});

describe("a follower grants no vote for an election timeout after replying to the leader", () => {
  test.each([{ preVote: true }, { preVote: false }])("it rejects the request: %s", (kind) => {
    const node = follower();
    node.elapse(minElectionTimeoutMs - 1);
    expect(node.vote(createVoteRequest(9, kind)).voteGranted).toBe(false);
    node.elapse(1);
    expect(node.vote(createVoteRequest(9, kind)).voteGranted).toBe(true);
  });

  test("even if it learns of a newer term", () => {
    const node = follower();
    const requested = requestVote(5, 0, [0, 0], { preVote: true });
    node.core.requestVoteReplied(2, requested, rejected(8));
    expect([node.core.term, node.core.currentLeader]).toEqual([8, -1]);
    node.elapse(minElectionTimeoutMs - 1);
    expect(node.vote(createVoteRequest(9)).voteGranted).toBe(false);
  });

  test("even if it restarts", () => {
    const node = new TestNode({ ...lease, hardState: { term: 4, votedFor: 1 } });
    node.elapse(minElectionTimeoutMs - 1);
    expect(node.vote(createVoteRequest(9)).voteGranted).toBe(false);
    node.elapse(1);
    expect(node.vote(createVoteRequest(9)).voteGranted).toBe(true);
  });

  test("even if its connection to the leader is refused", () => {
    const node = follower();
    node.core.peerDown(1);
    node.elapse(minElectionTimeoutMs - 1);
    expect([node.core.role, node.vote(createVoteRequest(9)).voteGranted]).toEqual([
      "follower",
      false,
    ]);
  });

  test("a node that has never replied to a leader votes immediately", () => {
    expect(new TestNode(lease).vote(createVoteRequest(1)).voteGranted).toBe(true);
  });
});

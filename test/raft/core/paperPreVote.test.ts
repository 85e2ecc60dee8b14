import { describe, expect, test } from "vitest";
import { maxSyncMs } from "../../../raft/core/coreOptions.js";
import {
  appendEntries,
  createLog,
  getAppends,
  getVoteRequests,
  granted,
  heartbeatMs,
  maxElectionTimeoutMs,
  minElectionTimeoutMs,
  mismatch,
  rejected,
  requestVote,
  singleNode,
  TestNode,
} from "./harness.js";

const preVote = { preVote: true };

function preCandidate(size = 3): {
  node: TestNode;
  requests: ReturnType<typeof getVoteRequests>;
} {
  const node = new TestNode({ clusterSize: size, hardState: { term: 4, votedFor: 1 } });
  node.elapse(minElectionTimeoutMs);
  return { node, requests: getVoteRequests(node.settle()) };
}

describe("PreVote (thesis §9.6)", () => {
  test("requesting a pre-vote does not change or persist the term or vote", () => {
    const node = new TestNode({ hardState: { term: 4, votedFor: 1 } });
    node.elapse(minElectionTimeoutMs);
    const ready = node.ready();
    expect(node.core.role).toBe("pre-candidate");
    expect([ready.saveId, ready.hardState, node.core.term]).toEqual([0, null, 4]);
    expect(ready.requestsAfterPersist.map(({ request }) => request)).toEqual([
      requestVote(5, 0, [0, 0], preVote),
      requestVote(5, 0, [0, 0], preVote),
    ]);
  });

  test("granting a pre-vote does not change the term, vote or timer, and persists nothing", () => {
    const node = new TestNode({ hardState: { term: 4, votedFor: 1 } });
    const deadline = node.core.nextDeadline;
    node.elapse(1);
    node.core.requestVote(requestVote(5, 2, [0, 0], preVote), 1);
    const ready = node.ready();
    expect([ready.saveId, ready.hardState, node.core.term]).toEqual([0, null, 4]);
    expect(ready.replies[0]!.reply).toEqual(granted(requestVote(5, 2, [0, 0], preVote)));
    expect(node.core.nextDeadline).toBe(deadline);
  });

  test("a node may grant several pre-votes in one term", () => {
    const node = new TestNode();
    expect(node.vote(requestVote(1, 1, [0, 0], preVote)).voteGranted).toBe(true);
    expect(node.vote(requestVote(1, 2, [0, 0], preVote)).voteGranted).toBe(true);
  });

  test("a pre-vote is rejected if the log is behind or the term is not newer", () => {
    const node = new TestNode({ entries: createLog([1, 1]) });
    expect(node.vote(requestVote(2, 1, [1, 1], preVote)).voteGranted).toBe(false);
    expect(node.vote(requestVote(1, 1, [2, 1], preVote)).voteGranted).toBe(false);
    expect(node.vote(requestVote(2, 1, [2, 1], preVote)).voteGranted).toBe(true);
  });

  test("the election starts only after a majority of pre-votes", () => {
    const { node, requests } = preCandidate(5);
    node.core.requestVoteReplied(1, requests[0]!.request, granted(requests[0]!.request));
    expect([node.core.role, node.core.term]).toEqual(["pre-candidate", 4]);
    node.core.requestVoteReplied(2, requests[1]!.request, granted(requests[1]!.request));
    expect([node.core.role, node.core.term]).toEqual(["candidate", 5]);
  });

  test("a pre-candidate rejected by a majority becomes a follower in its old term", () => {
    const { node, requests } = preCandidate();
    for (const { to, request } of requests) node.core.requestVoteReplied(to, request, rejected(4));
    expect([node.core.role, node.core.term]).toEqual(["follower", 4]);
  });

  test("a newer term in the reply is adopted", () => {
    const { node, requests } = preCandidate();
    node.core.requestVoteReplied(1, requests[0]!.request, rejected(8));
    expect([node.core.role, node.core.term]).toEqual(["follower", 8]);
  });

  test("a pre-vote does not count as a vote", () => {
    const { node, requests } = preCandidate(5);
    for (const { to, request } of requests.slice(0, 2))
      node.core.requestVoteReplied(to, request, granted(request));
    node.settle();
    for (const { to, request } of requests.slice(2))
      node.core.requestVoteReplied(to, request, granted(request));
    expect(node.core.role).toBe("candidate");
  });
});

describe("an active leader is not disrupted (thesis §4.2.3)", () => {
  test.each([true, false])(
    "its follower rejects the request and keeps its term (pre-vote: %s)",
    (pre) => {
      const node = new TestNode();
      node.append(appendEntries({ term: 1 }));
      node.elapse(minElectionTimeoutMs - 1);
      const request = requestVote(7, 2, [9, 1], { preVote: pre });
      expect(node.vote(request)).toMatchObject({ voteGranted: false, term: 1 });
      expect(node.core.term).toBe(1);
      node.elapse(1);
      expect(node.vote(request).voteGranted).toBe(true);
    },
  );

  test("the leader rejects the request and remains leader", () => {
    const node = new TestNode().electAndSync();
    const reply = node.vote(requestVote(7, 2, [9, 1]));
    expect(reply).toMatchObject({ voteGranted: false, term: 1 });
    expect([node.core.role, node.core.term]).toEqual(["leader", 1]);
  });

  test("a vote for a leadership transfer is still granted (§3.10)", () => {
    const node = new TestNode();
    node.append(appendEntries({ term: 1 }));
    const request = requestVote(2, 2, [0, 0], { leadershipTransfer: true });
    expect(node.vote(request)).toMatchObject({ voteGranted: true, term: 2 });
  });

  test("a leader whose process has exited is not considered active", () => {
    const node = new TestNode();
    node.append(appendEntries({ term: 1, from: 1 }));
    node.core.peerDown(2);
    node.elapse(heartbeatMs);
    expect(node.core.role).toBe("follower");
    node.core.peerDown(1);
    node.elapse(heartbeatMs);
    expect([node.core.role, node.core.term]).toEqual(["pre-candidate", 1]);
  });
});

describe("the election timer", () => {
  test("is not reset by a heartbeat from a stale term", () => {
    const node = new TestNode({ hardState: { term: 5, votedFor: -1 } });
    for (let waited = 0; waited < minElectionTimeoutMs; waited += heartbeatMs) {
      expect(node.core.role).toBe("follower");
      node.elapse(heartbeatMs);
      node.core.appendEntries(appendEntries({ term: 4 }), 1);
      node.core.snapshotChunk(4, 1);
    }
    expect(node.core.role).toBe("pre-candidate");
  });

  test("a stale leader does not cause a node to withhold its vote", () => {
    const node = new TestNode({ hardState: { term: 5, votedFor: -1 } });
    node.append(appendEntries({ term: 4 }));
    expect(node.vote(requestVote(6, 2)).voteGranted).toBe(true);
  });

  test("is not reset by a rejected vote in a newer term", () => {
    const node = new TestNode({ entries: createLog([1, 1]) });
    for (let term = 2; node.core.role === "follower" && term < 100; term++) {
      node.elapse(heartbeatMs);
      if (node.core.role === "follower") node.vote(requestVote(term, 1, [1, 1]));
    }
    expect(node.now).toBe(1000 + minElectionTimeoutMs);
  });
});

/** Advances the leader's clock by `ms`. The followers in `responsive` reply to every request. */
function beat(node: TestNode, ms: number, responsive: readonly number[]): void {
  for (let waited = 0; waited < ms && node.core.role === "leader"; waited += heartbeatMs) {
    node.elapse(heartbeatMs);
    if (node.core.role === "leader") node.sync(responsive);
  }
}

describe("CheckQuorum (thesis §6.2)", () => {
  test("a leader that loses contact with a majority steps down in the same term", () => {
    const node = new TestNode({ clusterSize: 5 }).electAndSync();
    beat(node, 2 * maxElectionTimeoutMs, [3]);
    expect([node.core.role, node.core.term]).toEqual(["follower", 1]);
    expect(node.core.currentLeader).toBe(-1);
  });

  test("a leader reports why it stepped down", () => {
    const node = new TestNode().electAndSync();
    node.elapse(maxElectionTimeoutMs);
    const steppedDown = "quorum lost";
    expect(node.ready().softState).toEqual({ role: "follower", term: 1, leader: -1, steppedDown });
  });

  test("a leader in contact with a majority does not step down", () => {
    const node = new TestNode({ clusterSize: 5 }).electAndSync();
    beat(node, 5 * maxElectionTimeoutMs, [3, 4]);
    expect(node.core.role).toBe("leader");
  });

  test("a leader waits an election timeout after the last reply", () => {
    const node = new TestNode().electAndSync();
    node.elapse(maxElectionTimeoutMs - 1);
    expect(node.core.role).toBe("leader");
  });

  test("a rejection counts as contact, unless the request was from an earlier term", () => {
    const node = new TestNode().elect();
    const [append] = node.appends();
    for (let waited = 0; waited < 2 * maxElectionTimeoutMs; waited += heartbeatMs) {
      node.elapse(heartbeatMs);
      for (const beaten of node.appends())
        node.core.appendEntriesReplied(beaten.to, beaten.context, mismatch(1, 1));
    }
    expect(node.core.role).toBe("leader");
    const stale = { ...append!.context, term: 0 };
    for (let waited = 0; waited < 2 * maxElectionTimeoutMs; waited += heartbeatMs) {
      node.elapse(heartbeatMs);
      node.core.appendEntriesReplied(1, stale, mismatch(1, 1));
    }
    expect(node.core.role).not.toBe("leader");
  });

  test("a leader whose disk stalls steps down and reports the reason", () => {
    const node = new TestNode().electAndSync();
    node.propose("a");
    for (const append of getAppends(node.ready())) node.acknowledge(append);
    let ready = null;
    for (let waited = 0; waited < maxElectionTimeoutMs; waited += heartbeatMs) {
      expect(node.core.role).toBe("leader");
      node.elapse(heartbeatMs);
      ready = node.ready();
      // The followers are healthy and reply to every heartbeat.
      if (node.core.role === "leader")
        for (const append of getAppends(ready)) node.acknowledge(append);
    }
    expect(node.core.role).toBe("follower");
    expect(ready?.softState?.steppedDown).toBe("disk stalled");
  });

  test("a leader whose disk stalls stays for a bounded time if its followers are no faster", () => {
    const node = new TestNode().electAndSync();
    node.propose("a");
    const wait = (timeouts: number): void => {
      for (const end = node.now + timeouts * maxElectionTimeoutMs; node.now < end;) {
        node.elapse(heartbeatMs);
        for (const { to, request, context } of getAppends(node.ready()))
          if (request.entries.length === 0) node.acknowledge({ to, request, context });
      }
    };
    wait(maxSyncMs / maxElectionTimeoutMs + 1);
    expect(node.core.role).toBe("leader");
    // This leader cannot read the snapshot that a follower needs, but another leader may be able to send it.
    wait(maxSyncMs / maxElectionTimeoutMs);
    expect(node.core.role).not.toBe("leader");
  });

  test("a single-node leader never steps down because of a slow disk", () => {
    const node = singleNode();
    node.propose("a");
    node.ready();
    for (let waited = 0; waited < 100; waited++) node.elapse(maxElectionTimeoutMs);
    expect(node.core.role).toBe("leader");
  });

  test("a leader with a slow disk remains leader while the disk makes progress", () => {
    const node = new TestNode().electAndSync();
    node.propose("a");
    for (const append of getAppends(node.ready())) node.acknowledge(append);
    for (let waited = 0; waited < 3 * maxElectionTimeoutMs; waited += heartbeatMs) {
      node.core.diskProgressed(node.now);
      node.elapse(heartbeatMs);
      for (const append of getAppends(node.ready())) node.acknowledge(append);
    }
    expect(node.core.role).toBe("leader");
  });
});

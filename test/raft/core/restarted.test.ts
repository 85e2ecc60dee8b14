import { describe, expect, test } from "vitest";
import { CppPolicy } from "../../../raft/cpp/cppPolicy.js";
import {
  TestNode,
  appendEntries,
  createLog,
  minElectionTimeoutMs,
  granted,
  heartbeatMs,
  rejected,
  getVoteRequests,
} from "./harness.js";

const hardState = { term: 4, votedFor: 1 };

function restarted(options: ConstructorParameters<typeof TestNode>[0] = {}): TestNode {
  const node = new TestNode({ hardState, ...options });
  node.core.restarted();
  return node;
}

describe("a node whose process has just started", () => {
  test("requests pre-votes immediately, since the whole cluster may have been down", () => {
    const node = restarted();
    node.elapse(heartbeatMs);
    const { request } = getVoteRequests(node.settle()).find(({ to }) => to === 2)!;
    expect(request).toMatchObject({ preVote: true, term: 5 });
    node.core.requestVoteReplied(2, request, granted(request));
    expect([node.core.role, node.core.term]).toEqual(["candidate", 5]);
  });

  test("retries quickly, since its peers may still be starting", () => {
    const node = restarted();
    node.elapse(heartbeatMs);
    expect(getVoteRequests(node.settle())).toHaveLength(2);
    node.elapse(2 * heartbeatMs);
    expect(getVoteRequests(node.settle())).toHaveLength(2);
    expect(3 * heartbeatMs).toBeLessThan(minElectionTimeoutMs);
  });

  test("does not disrupt a leader, and uses the normal election timeout after discovering one", () => {
    const node = restarted();
    node.elapse(heartbeatMs);
    const { request } = getVoteRequests(node.settle())[0]!;
    node.core.requestVoteReplied(2, request, rejected(4));
    expect(node.core.term).toBe(4);
    node.core.appendEntries(appendEntries({ term: 4, from: 1 }), 1);
    node.settle();
    node.elapse(minElectionTimeoutMs - 1);
    expect(node.core.role).toBe("follower");
  });

  test.each([
    ["if it was never in a cluster", { hardState: { term: 0, votedFor: -1 } }],
    ["if it is joining", { hardState: { ...hardState, joining: true } }],
    ["if the leader may hold a lease", { readMode: "lease" as const }],
    ["if there may be C++ nodes", { peerPolicy: new CppPolicy() }],
  ])("does not campaign early %s", (_which, options) => {
    const node = restarted(options);
    node.elapse(minElectionTimeoutMs - 1);
    const elections = getVoteRequests(node.settle()).filter(({ request }) => request.term > 0);
    expect(elections).toEqual([]);
  });
});

describe("the commit hint", () => {
  const entries = createLog([1, 1, 3, 3]);

  test("lets a restarted node apply its committed prefix without a leader", () => {
    const node = restarted({ entries, commitHint: { index: 3, term: 3 } });
    expect(node.ready().commitIndex).toBe(3);
  });

  test.each([
    ["if the log ends before it", { commitHint: { index: 5, term: 3 } }, 0],
    ["if the log has a different entry there", { commitHint: { index: 3, term: 2 } }, 0],
    [
      "if the snapshot is newer",
      { commitHint: { index: 2, term: 1 }, snapshot: { index: 3, term: 3 } },
      3,
    ],
    [
      "if there may be C++ nodes",
      { commitHint: { index: 3, term: 3 }, peerPolicy: new CppPolicy() },
      0,
    ],
  ])("is ignored %s", (_which, options, commitIndex) => {
    expect(restarted({ entries, ...options }).core.log.commitIndex).toBe(commitIndex);
  });

  test("never names an entry that is not durable yet", () => {
    const node = restarted({ entries });
    node.core.appendEntries(appendEntries({ term: 4, after: [2, 1], terms: [4], commit: 3 }), 1);
    node.ready();
    expect(node.core.log.commitHint).toEqual({ index: 2, term: 1 });
    node.persist();
    expect(node.core.log.commitHint).toEqual({ index: 3, term: 4 });
  });
});

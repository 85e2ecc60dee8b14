import { describe, expect, test } from "vitest";
import {
  appendEntries,
  createLog,
  heartbeatMs,
  mismatch,
  singleNode,
  TestNode,
} from "./harness.js";

describe("commitment (Raft §5.3, §5.4)", () => {
  test.each([
    { size: 1, matches: [], commit: 4 },
    { size: 2, matches: [0], commit: 1 },
    { size: 2, matches: [3], commit: 3 },
    { size: 3, matches: [0, 3], commit: 3 },
    { size: 4, matches: [0, 2, 3], commit: 2 },
    { size: 5, matches: [0, 0, 2, 4], commit: 2 },
    { size: 5, matches: [2, 2, 2, 2], commit: 2 },
  ])("with $size nodes and match indexes $matches, the commit index is $commit", (row) => {
    // One entry per request, so that a follower can stop at any index.
    const node = new TestNode({ clusterSize: row.size, maxAppendEntries: 1 });
    node.elect();
    if (row.size > 1) node.sync();
    node.propose("a", "b", "c");
    for (const append of node.appends())
      if (append.context.lastIndex <= row.matches[append.to - 1]!) node.acknowledge(append);
    node.settle();
    expect(node.core.log.commitIndex).toBe(row.commit);
  });

  test("duplicate acknowledgements from one follower count once (bug 9)", () => {
    const node = new TestNode({ clusterSize: 5 }).electAndSync();
    node.propose("a");
    const sent = node.appends();
    for (let times = 0; times < 5; times++) node.acknowledge(sent[0]!);
    expect(node.core.log.commitIndex).toBe(1);
    node.acknowledge(sent[1]!);
    expect(node.core.log.commitIndex).toBe(2);
  });

  test("heartbeat replies don't advance the commit index", () => {
    const node = new TestNode().electAndSync();
    node.propose("a");
    node.appends();
    node.elapse(heartbeatMs);
    for (const beat of node.appends()) node.acknowledge(beat);
    expect(node.core.log.commitIndex).toBe(1);
  });

  test("Figure 8: an entry of an older term is not committed by counting", () => {
    // S1 in the figure: the leader of term 4, which appended entry 2 as the leader of term 2.
    const node = new TestNode({
      clusterSize: 5,
      entries: createLog([1, 2]),
      hardState: { term: 3, votedFor: -1 },
      maxAppendEntries: 1,
    }).elect();
    expect(node.terms).toEqual([1, 2, 4]);
    // Followers 1 and 2 receive only up to entry 2, which puts it on a majority of five.
    for (const probe of node.appends().filter(({ to }) => to <= 2))
      node.core.appendEntriesReplied(probe.to, probe.context, mismatch(4, 2));
    for (const append of node.appends()) {
      expect(append.context.lastIndex).toBe(2);
      node.acknowledge(append);
    }
    expect(node.core.followers().filter(({ matchIndex }) => matchIndex === 2)).toHaveLength(2);
    expect(node.core.log.commitIndex).toBe(0);
    // Once entry 3, from the current term, is on a majority, all entries are committed (§5.4.2).
    for (const append of node.appends().filter(({ to }) => to <= 2)) node.acknowledge(append);
    expect(node.core.log.commitIndex).toBe(3);
  });

  test("followers commit with the next request, but only entries that they have", () => {
    const node = new TestNode().electAndSync();
    node.propose("a");
    node.sync([1]);
    expect(node.core.log.commitIndex).toBe(2);
    node.elapse(heartbeatMs);
    const sent = node
      .appends()
      .map(({ to, request }) => [to, request.prevLogIndex, request.leaderCommit]);
    expect(sent).toEqual([
      [1, 2, 2],
      [2, 1, 2],
    ]);
  });

  test("followers can commit an entry before the leader has persisted it", () => {
    const node = new TestNode().electAndSync();
    node.propose("a");
    for (const out of node.ready().requests) if ("context" in out) node.acknowledge(out);
    expect(node.core.log.durableIndex).toBe(1);
    expect(node.core.log.commitIndex).toBe(2);
  });

  test("the leader counts itself only after persisting the entry", () => {
    const node = new TestNode().electAndSync();
    node.propose("a");
    for (const out of node.ready().requests)
      if ("context" in out && out.to === 1) node.acknowledge(out);
    expect(node.core.log.commitIndex).toBe(1);
    node.persist();
    expect(node.core.log.commitIndex).toBe(2);
  });

  test("a single node commits after persisting the entry", () => {
    const node = singleNode();
    node.propose("a");
    node.ready();
    expect(node.core.log.commitIndex).toBe(1);
    node.persist();
    expect(node.core.log.commitIndex).toBe(2);
  });

  test("a new leader overwrites the uncommitted entries of its predecessor", () => {
    const node = new TestNode().electAndSync();
    node.propose("a", "b");
    node.settle();
    const reply = node.append(appendEntries({ term: 2, after: [1, 1], terms: [2], commit: 2 }));
    expect(reply.success).toBe(true);
    expect([node.terms, node.core.log.commitIndex]).toEqual([[1, 2], 2]);
  });
});

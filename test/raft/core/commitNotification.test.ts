import { describe, expect, test } from "vitest";
import { Configuration } from "../../../raft/core/index.js";
import { CppPolicy } from "../../../raft/cpp/cppPolicy.js";
import { createConfiguration, TestNode, type OutgoingAppend } from "./harness.js";

/** Returns the receiver of each request, and the index up to which the request lets it commit. */
function getCommits(sent: readonly OutgoingAppend[]): [to: number, commit: number][] {
  return sent.map(({ to, request, context }) => [
    to,
    Math.min(request.leaderCommit, context.lastIndex),
  ]);
}

describe.each([
  ["native", undefined],
  ["C++-compatible", new CppPolicy()],
])("commit notification in %s mode", (_, peerPolicy) => {
  /** Returns a leader of three nodes with an entry that is in flight to both followers. */
  function replicate() {
    const node = new TestNode({ peerPolicy }).electAndSync();
    const index = node.propose("a");
    const [first, second] = node.appends() as [OutgoingAppend, OutgoingAppend];
    return { node, index, first, second };
  }

  test("a commit that no follower awaits sends nothing", () => {
    const { node, index, first, second } = replicate();
    node.acknowledge(first);
    node.acknowledge(second);
    expect(node.core.log.commitIndex).toBe(index);
    expect(node.appends()).toEqual([]);
  });

  test("only the waiting follower is notified, and only once", () => {
    const { node, index, first, second } = replicate();
    node.core.notifyOnCommit(1, index);
    expect(node.appends()).toEqual([]);
    node.acknowledge(first);
    node.acknowledge(second);
    const sent = node.appends();
    expect(getCommits(sent)).toEqual([[1, index]]);
    node.acknowledge(sent[0]!);
    node.core.notifyOnCommit(1, index);
    expect(node.appends()).toEqual([]);
  });

  test("a follower outside the quorum is notified once it has the entry", () => {
    const { node, index, first, second } = replicate();
    node.acknowledge(first);
    node.core.notifyOnCommit(2, index);
    expect(node.appends()).toEqual([]);
    node.acknowledge(second);
    expect(getCommits(node.appends())).toEqual([[2, index]]);
  });

  test("entries that are sent anyway replace the notification", () => {
    const { node, index, first, second } = replicate();
    node.core.notifyOnCommit(1, index);
    node.acknowledge(first);
    node.acknowledge(second);
    node.propose("b");
    expect(getCommits(node.appends())).toEqual([
      [1, index],
      [2, index],
    ]);
  });
});

test("a notification needs a reply only if it also serves a read or is a due heartbeat", () => {
  const node = new TestNode({ clusterSize: 2 }).electAndSync();
  const commit = (): void => {
    node.core.notifyOnCommit(1, node.propose("a"));
    node.acknowledge(node.appends()[0]!);
  };
  const getFlags = () => node.appends().map(({ context }) => context.isCommitNotice);
  commit();
  expect(getFlags()).toEqual([true]);
  commit();
  node.core.requestRead();
  expect(getFlags()).toEqual([false]);
  commit();
  node.core.tick(node.core.nextDeadline);
  expect(getFlags()).toEqual([false]);
});

test("a later awaited entry does not delay the notification for an earlier one", () => {
  const node = new TestNode({ clusterSize: 2, maxAppendEntries: 1 }).electAndSync();
  const last = node.propose("a", "b");
  node.core.notifyOnCommit(1, last - 1);
  node.core.notifyOnCommit(1, last);
  for (const append of node.appends()) {
    node.acknowledge(append);
    expect(getCommits(node.appends())).toEqual([[1, append.context.lastIndex]]);
  }
});

test("a learner receives the commit index with the entry", () => {
  const { record } = createConfiguration(3);
  const members = record.members.map((member) =>
    member.id === 2 ? { ...member, role: "learner" as const } : member,
  );
  const node = new TestNode({ configuration: new Configuration({ ...record, members }) });
  const index = node.electAndSync().propose("a");
  node.core.notifyOnCommit(2, index);
  node.acknowledge(node.appends()[0]!);
  const sent = node.appends();
  expect(getCommits(sent)).toEqual([[2, index]]);
  node.acknowledge(sent[0]!);
  expect(node.appends()).toEqual([]);
});

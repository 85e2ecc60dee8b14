/** The core keeps only the tail of its log in memory, and asks the driver for older entries. */

import { expect, test } from "vitest";
import {
  TestNode,
  appendEntries,
  createLog,
  getAppends,
  heartbeatMs,
  mismatch,
  success,
} from "./harness.js";

const stored = createLog([1, 1, 2, 2]);
const terms = [stored[0]!, stored[2]!];
const restarted = {
  evicted: { terms, typed: [], lastIndex: 4 },
  hardState: { term: 2, votedFor: -1 },
};

/** Creates a leader of term 3 that has just learned that the log of follower 1 is empty. */
function leaderOfEmptyFollower(): TestNode {
  const node = new TestNode({ ...restarted, maxAppendEntries: 2 }).elect();
  const { context } = node.appends().find(({ to }) => to === 1)!;
  node.core.appendEntriesReplied(1, context, mismatch(3, 1));
  return node;
}

test("only entries that are both committed and durable are evicted, and their terms stay known", () => {
  const node = new TestNode({ entries: stored });
  const { log } = node.core;
  log.evict(0);
  expect(log.tailIndex).toBe(1);
  node.core.appendEntries(appendEntries({ term: 3, after: [4, 2], terms: [3, 3], commit: 5 }), 1);
  node.ready();
  log.evict(0);
  expect(log.tailIndex).toBe(5);
  node.persist();
  log.evict(0);
  expect([log.tailIndex, node.terms]).toEqual([6, [1, 1, 2, 2, 3, 3]]);
});

test("a conflict truncates entries that are only on disk", () => {
  const node = new TestNode(restarted);
  expect(node.append(appendEntries({ term: 3, after: [2, 1], terms: [3] }))).toEqual(success(3));
  expect([node.core.log.tailIndex, node.terms]).toEqual([3, [1, 1, 3]]);
});

test("a lagging follower gets heartbeats during a read, and one read serves several requests", () => {
  const node = leaderOfEmptyFollower();
  const { fetches } = node.settle();
  expect(fetches).toEqual([{ to: 1, term: 3, from: 1, through: 4 }]);
  node.elapse(heartbeatMs);
  const waiting = node.settle();
  expect(waiting.fetches).toEqual([]);
  expect(getAppends(waiting).find(({ to }) => to === 1)!.request.entries).toEqual([]);

  node.core.entriesFetched(fetches[0]!, stored);
  const sent: number[] = [];
  for (let appends = node.appends(); appends.length > 0; appends = node.appends())
    for (const append of appends) {
      sent.push(...append.request.entries.map(({ index }) => index));
      node.acknowledge(append);
    }
  expect(sent).toEqual([1, 2, 3, 4, 5]);
});

test("the result of a read from an earlier term is ignored", () => {
  const node = leaderOfEmptyFollower();
  const [fetch] = node.settle().fetches;
  node.core.entriesFetched({ ...fetch!, term: 2 }, createLog([1, 1, 1]));
  expect(node.appends()).toEqual([]);
});

/** A C++ node can make a cluster lose committed entries. The other nodes must then stop rather than diverge. */

import { expect, test } from "vitest";
import { SplitBrainError } from "../../../lib/splitBrainError.js";
import { CppPolicy } from "../../../raft/cpp/cppPolicy.js";
import { appendEntries, createLog, TestNode, type AppendFields } from "../core/harness.js";

/** A follower in term 3 that has committed three of its four entries. */
function createFollower(): TestNode {
  const node = new TestNode({ peerPolicy: new CppPolicy(), entries: createLog([1, 3, 3, 3]) });
  node.append(appendEntries({ term: 3, after: [4, 3], commit: 3 }));
  return node;
}

test.each<[string, AppendFields]>([
  ["a heartbeat", { term: 4, after: [3, 4] }],
  ["a shorter log", { term: 4, after: [1, 1], terms: [4] }],
  ["a longer log", { term: 4, after: [1, 1], terms: [4, 4, 4, 4] }],
])("a node in a mixed cluster stops if %s contradicts a committed entry", (_name, fields) => {
  const node = createFollower();
  expect(() => node.append(appendEntries(fields))).toThrow(SplitBrainError);
  expect(node.terms).toEqual([1, 3, 3, 3]);
});

test.each<[string, AppendFields, boolean]>([
  ["resends its log", { term: 3, terms: [1, 3, 3, 3] }, true],
  ["sends a delayed request", { term: 3, after: [1, 1], terms: [3] }, true],
  ["has kept a stale suffix", { term: 4, after: [4, 2] }, false],
  ["has committed too far", { term: 4, after: [3, 3], commit: 9 }, true],
  ["replaces an uncommitted entry", { term: 4, after: [3, 3], terms: [4] }, true],
  ["has been deposed", { term: 2, after: [1, 1], terms: [2, 2] }, false],
])("a node keeps running if a C++ leader %s", (_name, fields, success) => {
  const node = createFollower();
  expect(node.append(appendEntries(fields))).toMatchObject({ success });
  expect(node.core.log.commitIndex).toBe(3);
});

test.each([3, 5])(
  "no two of %i nodes win the same term, even if voters vote twice",
  (clusterSize) => {
    const winners = new Map<number, number>();
    for (let id = 0; id < clusterSize; id++)
      for (let term = 0; term < 10; term++) {
        const hardState = { term, votedFor: -1 };
        const { core } = new TestNode({
          id,
          clusterSize,
          hardState,
          peerPolicy: new CppPolicy(),
        }).elect();
        expect(core.term).toBeGreaterThan(term);
        expect(winners.get(core.term) ?? id).toBe(id);
        winners.set(core.term, id);
      }
  },
);

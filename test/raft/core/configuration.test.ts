import * as fc from "fast-check";
import { expect, test } from "vitest";
import { Configuration } from "../../../raft/core/index.js";
import { granted, createLog, TestNode, getVoteRequests } from "./harness.js";

test("the quorum value is the highest value that a majority has reached", () => {
  const values = fc.array(fc.integer({ min: 0, max: 9 }), { minLength: 1, maxLength: 9 });
  fc.assert(
    fc.property(values, (reached) => {
      const configuration = Configuration.of(reached.keys());
      const value = configuration.quorumValue((voter) => reached[voter]!);
      const atLeast = (least: number): ReadonlySet<number> =>
        new Set([...reached.keys()].filter((voter) => reached[voter]! >= least));
      expect(configuration.hasQuorum(atLeast(value))).toBe(true);
      expect(configuration.hasQuorum(atLeast(value + 1))).toBe(false);
    }),
  );
});

test.each([
  [1, 1],
  [2, 2],
  [3, 2],
  [4, 3],
  [5, 3],
  [6, 4],
  [7, 4],
])("of %s voters, %s are a majority", (size, majority) => {
  const voters = Array.from({ length: size }, (_, at) => 10 * at);
  const configuration = Configuration.of(voters);
  expect(configuration.hasQuorum(new Set(voters.slice(0, majority)))).toBe(true);
  expect(configuration.hasQuorum(new Set([...voters.slice(1, majority), 5]))).toBe(false);
});

test("ids need not be contiguous: nodes 7, 40 and 3 elect a leader that commits and serves reads", () => {
  const configuration = Configuration.of([7, 40, 3]);
  const node = new TestNode({ id: 40, configuration, entries: createLog([1]) });
  node.campaign();
  const requested = getVoteRequests(node.settle());
  expect(requested.map(({ to }) => to)).toEqual([3, 7]);
  node.core.requestVoteReplied(7, requested[1]!.request, granted(requested[1]!.request));
  expect(node.core.role).toBe("leader");
  const round = node.core.requestRead();
  const sent = node.appends();
  expect(sent.map(({ to }) => to)).toEqual([3, 7]);
  node.acknowledge(sent[1]!);
  expect(node.core.log.commitIndex).toBe(2);
  expect(node.settle().reads).toEqual([{ round, index: 2 }]);
});

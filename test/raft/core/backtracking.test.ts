import fc from "fast-check";
import { expect, test } from "vitest";
import { TestNode, createLog } from "./harness.js";

/** Counts the runs of equal terms. */
function runs(terms: readonly number[]): number {
  return terms.filter((term, at) => term !== terms[at - 1]).length;
}

/** Relays messages between the leader and follower 1 until their logs match. */
function roundTripsToAgree(leader: TestNode, follower: TestNode): number {
  for (let trips = 0; ; trips++) {
    const sent = leader.appends().filter(({ to }) => to === 1);
    if (sent.length === 0) return trips;
    for (const { request, context } of sent)
      leader.core.appendEntriesReplied(1, context, follower.append(request));
  }
}

const growing = fc
  .array(
    fc.record({ term: fc.integer({ min: 0, max: 3 }), count: fc.integer({ min: 1, max: 40 }) }),
  )
  .map((steps) => {
    let term = 1;
    return steps.flatMap((step) => {
      term += step.term;
      return Array.from({ length: step.count }, () => term);
    });
  });

test("UpdateNextIndex finds the common prefix in one round trip per conflicting term (§5.3)", () => {
  fc.assert(
    fc.property(growing, growing, growing, (common, ofLeader, ofFollower) => {
      const shift = common.at(-1) ?? 0;
      // Each term has one leader, so the divergent suffixes must use different terms.
      const own = [...common, ...ofLeader.map((term) => shift + 2 * term)];
      const other = [...common, ...ofFollower.map((term) => shift + 2 * term + 1)];
      const newest = Math.max(own.at(-1) ?? 0, other.at(-1) ?? 0);
      const leader = new TestNode({
        entries: createLog(own),
        hardState: { term: newest, votedFor: -1 },
        random: () => 0,
      }).elect();
      const follower = new TestNode({ id: 1, entries: createLog(other) });
      const trips = roundTripsToAgree(leader, follower);
      expect(follower.terms).toEqual(leader.terms);
      expect(trips).toBeLessThanOrEqual(runs(other) + 2);
    }),
  );
});

test("a thousand conflicting entries of one term take three round trips", () => {
  const leader = new TestNode({
    entries: createLog([...Array<number>(10).fill(1), ...Array<number>(1000).fill(3)]),
  }).elect();
  const follower = new TestNode({
    id: 1,
    entries: createLog([...Array<number>(10).fill(1), ...Array<number>(1200).fill(2)]),
  });
  expect(roundTripsToAgree(leader, follower)).toBeLessThanOrEqual(3);
  expect(follower.terms).toEqual(leader.terms);
});

import { expect, test } from "vitest";
import { LinearizableReads } from "../../../cluster/replica/linearizableReads.js";
import type { Raft } from "../../../raft/raft.js";

test("a stale read is served immediately within its staleness bound", () => {
  let nowMs = 1000;
  let lastApplied = 7;
  const waiting: { index: number; serve: () => void }[] = [];
  const state = {
    get lastApplied() {
      return lastApplied;
    },
    whenApplied: (index: number, serve: () => void) => void waiting.push({ index, serve }),
  };
  const raft = {
    leaseRead: () => null,
    readIndex: (done: (index: number) => void) => done(-1),
    readIndexOfLeader: (done: (index: number) => void) => done(9),
  };
  const reads = new LinearizableReads(raft as unknown as Raft, state, () => nowMs);
  const ages: (number | undefined)[] = [];
  const read = (maxAgeMs: number): unknown => reads.whenRecent(maxAgeMs, (age) => ages.push(age));
  const apply = (index: number): void => {
    lastApplied = index;
    for (const { serve } of waiting.splice(0)) serve();
  };

  read(100);
  expect(waiting).toMatchObject([{ index: 9 }]);
  nowMs += 60;
  apply(9);
  expect(ages).toEqual([0]);
  // The last ReadIndex request was sent 60 ms ago.
  read(59);
  expect(waiting).toHaveLength(1);
  read(60);
  expect(ages).toEqual([0, 60]);
  apply(9);
  nowMs += 0.5;
  read(100);
  expect(ages).toEqual([0, 60, 0, 1]);
  // A snapshot is being installed.
  lastApplied = 0;
  read(100);
  expect(waiting).toHaveLength(1);
});

test("a leader's quorum read bounds the staleness from when it asked its followers", () => {
  let nowMs = 1000;
  const unconfirmed: ((index: number) => void)[] = [];
  const state = { lastApplied: 7, whenApplied: (_index: number, serve: () => void) => serve() };
  const raft = {
    leaseRead: () => null,
    readIndex: (done: (index: number) => void) => void unconfirmed.push(done),
  };
  const reads = new LinearizableReads(raft as unknown as Raft, state, () => nowMs);
  reads.whenUpToDate(() => {});
  // Another leader may be elected, and accept writes, while the replies are in transit.
  nowMs += 60;
  unconfirmed.pop()!(7);

  const ages: (number | undefined)[] = [];
  for (const maxAgeMs of [59, 60]) reads.whenRecent(maxAgeMs, (age) => ages.push(age));
  expect(ages).toEqual([60]);
  expect(unconfirmed).toHaveLength(1);
});

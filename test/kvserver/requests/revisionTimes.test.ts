import { expect, test } from "vitest";
import { RevisionTimes } from "../../../kvserver/requests/revisionTimes.js";

test("the age of a revision is known to within 1%, with few marks", () => {
  const times = new RevisionTimes();
  const last = 3_000;
  for (let revision = 1; revision <= last; revision++) times.record(revision, revision * 100);
  expect(times.marks.length).toBeLessThan(800);
  for (const revision of [2, 777, 2_500, last]) {
    const ageMs = (last - revision) * 100;
    const { minMs, maxMs } = times.getAge(revision, last * 100);
    expect(minMs).toBeLessThanOrEqual(ageMs);
    expect(maxMs).toBeGreaterThanOrEqual(ageMs);
    expect(maxMs - minMs).toBeLessThanOrEqual(100 + ageMs / 100);
  }
});

test("an idle period does not blur the next revision, and loaded revisions have no upper bound", () => {
  const times = new RevisionTimes();
  times.record(5, 1_000);
  times.record(5, 60_000);
  times.record(6, 61_000);
  expect(times.getAge(6, 70_000)).toEqual({ minMs: 9_000, maxMs: 10_000 });
  expect(times.getAge(3, 70_000)).toEqual({ minMs: 69_000, maxMs: Infinity });
});

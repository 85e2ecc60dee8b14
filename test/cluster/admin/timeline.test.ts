import { expect, test } from "vitest";
import { diagnose } from "../../../cluster/admin/diagnosis/diagnosis.js";
import { Timeline } from "../../../cluster/admin/timeline.js";
import type { Members } from "../../../raft/core/members.js";
import { createStatuses } from "./status.js";

test("events are ordered by when they happened, whatever the clocks of the nodes say", () => {
  const timeline = new Timeline();
  const observe = (atMs: number, Term: number): void => {
    const nodes = createStatuses(
      2,
      { Term, UptimeMs: 1_000, Load: { StartedMs: 1 } },
      { UptimeMs: 5_000, Load: { StartedMs: 1 }, ClockMs: 900_000, LastBackupMs: 897_000 },
    );
    timeline.compare({ atMs, nodes }, { index: 1 } as Members, diagnose(nodes, atMs));
  };
  observe(10_000, 1);
  observe(11_000, 2);
  expect(timeline.events.map(({ atMs, text }) => [atMs, text])).toEqual([
    [11_000, "Node 0 became the leader in term 2"],
    [10_000, "Node 0 is the leader in term 1"],
    [9_000, "Node 0 started"],
    [7_000, "A backup was taken from node 1"],
    [5_000, "Node 1 started"],
  ]);
});

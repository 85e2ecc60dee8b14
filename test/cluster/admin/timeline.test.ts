import { expect, test } from "vitest";
import { diagnose } from "../../../cluster/admin/diagnosis/diagnosis.js";
import { Timeline } from "../../../cluster/admin/timeline.js";
import type { Members } from "../../../raft/core/members.js";
import { createStatuses } from "./status.js";

test("events are ordered by when they happened, whatever the clocks of the nodes say", () => {
  const timeline = new Timeline();
  const observe = (atMs: number, term: number): void => {
    const nodes = createStatuses(
      2,
      { term, uptimeMs: 1_000, load: { startedMs: 1 } },
      { uptimeMs: 5_000, load: { startedMs: 1 }, clockMs: 900_000, lastBackupMs: 897_000 },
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

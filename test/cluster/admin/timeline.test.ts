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

test("a recurring finding takes one entry, and does not evict elections", () => {
  const timeline = new Timeline();
  let atMs = 0;
  const observeTwice = (term: number, what?: string): void => {
    const nodes = createStatuses(1, { term });
    const findings =
      what === undefined
        ? []
        : [{ id: "node-busy", severity: "warning", node: 0, what, why: "", remedy: "" } as const];
    for (const _ of [1, 2])
      timeline.compare({ atMs: ++atMs, nodes }, { index: 1 } as Members, {
        ...diagnose(nodes, atMs),
        findings,
      });
  };
  observeTwice(1);
  observeTwice(2);
  observeTwice(3);
  for (let episode = 1; episode <= 20; episode++) {
    observeTwice(3, `Overload ${episode}`);
    observeTwice(3);
  }
  expect(timeline.events.filter(({ kind }) => kind !== "start")).toMatchObject([
    { atMs, text: "Resolved: Overload 20", history: { count: 20, firstMs: 8 } },
    { text: "Node 0 became the leader in term 3" },
    { text: "Node 0 became the leader in term 2" },
  ]);
});

test("repeated starts and backups take one entry each", () => {
  const timeline = new Timeline();
  for (const atMs of [1_000, 2_000, 3_000]) {
    const nodes = createStatuses(1, {
      uptimeMs: 500,
      load: { startedMs: atMs },
      clockMs: atMs,
      lastBackupMs: atMs,
    });
    timeline.compare({ atMs, nodes }, { index: 1 } as Members, diagnose(nodes, atMs));
  }
  expect(timeline.events.filter(({ text }) => !text.includes("leader"))).toMatchObject([
    { atMs: 3_000, kind: "backup", history: { count: 3, firstMs: 1_000 } },
    { atMs: 2_500, kind: "start", history: { count: 3, firstMs: 500 } },
  ]);
});

test.each([
  { waitMs: 5_000, count: 0 },
  { waitMs: 90_000, count: 1 },
])("the wait for the first leader is an event only if it lasts: %j", ({ waitMs, count }) => {
  const timeline = new Timeline();
  const nodes = createStatuses(3, { role: "candidate" }, "ECONNREFUSED", "ECONNREFUSED");
  for (let atMs = 0; atMs <= waitMs; atMs += 1_000)
    timeline.compare({ atMs, nodes }, { index: 1 } as Members, diagnose(nodes, atMs));
  expect(timeline.events.filter(({ text }) => text.includes("leader"))).toHaveLength(count);
});

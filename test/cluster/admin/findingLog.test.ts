import { expect, test, vi } from "vitest";
import type { Finding } from "../../../cluster/admin/apiTypes.js";
import { FindingLog } from "../../../cluster/admin/findingLog.js";
import { selectWarnings } from "../../../embed/findingWarnings.js";
import { silentLogger, type Logger } from "../../../lib/logger.js";

const down: Finding = {
  id: "node-down",
  severity: "warning",
  node: 1,
  what: "A",
  why: "b",
  remedy: "C",
};
const findings: Record<string, Finding[]> = {
  ".": [],
  w: [down],
  o: [{ ...down, node: 2 }],
  c: [{ ...down, severity: "critical" }],
  n: [{ ...down, severity: "notice" }],
};

// Each character is one poll. The result has the first letter of the level at which that poll logs.
test.each([
  ["a lasting warning", 30, "wwwww....", "..w....i."],
  ["frequent polls", 15, "wwwwww", "....w."],
  ["a sleep between polls", 3_600, "ww.ww.", "......"],
  ["a rolling restart", 30, "wwooww", "......"],
  ["a notice", 30, "nnnnn", "....."],
  ["a warning that turns critical", 30, "wwwcwc", "..we.."],
  ["short absences", 30, "www..www..w", "..w........"],
  ["a second episode", 30, "ccc...www", "..e..i..w"],
])("%s, polled every %i s", (_, seconds, polls, expected) => {
  let level = ".";
  const log = new FindingLog({
    ...silentLogger,
    info: () => (level = "i"),
    warn: () => (level = "w"),
    error: () => (level = "e"),
  });
  const levels = Array.from(polls, (poll, at) => {
    level = ".";
    log.record(findings[poll]!, at * seconds * 1_000);
    return level;
  });
  expect(levels.join("")).toBe(expected);
});

test("findings about load don't become process warnings", () => {
  const warn = vi.fn<Logger["warn"]>();
  const log = new FindingLog(selectWarnings({ ...silentLogger, warn }));
  for (const ms of [0, 30_000, 60_000]) log.record([down, { ...down, id: "disk-slow" }], ms);
  expect(warn.mock.calls).toEqual([
    [
      { finding: "node-down", member: 1, severity: "warning" },
      'A. Why: b. Do: C. See "npx mprpc-raft docs troubleshooting node-down"',
    ],
  ]);
});

import { expect, test } from "vitest";
import { formatDuration, formatExactDuration } from "../../lib/duration.js";

const hourMs = 3_600_000;

test.each([
  [-5, "0 s"],
  [59_999, "59 s"],
  [119_000, "1 min 59 s"],
  [2 * hourMs, "2 hours"],
  [47 * hourMs, "1 day 23 hours"],
  [24 * hourMs + 60_000, "1 day"],
  [729 * 24 * hourMs, "1 year 364 days"],
])("%d ms are displayed as %s", (ms, text) => {
  expect(formatDuration(ms)).toBe(text);
});

test("an exact duration keeps every unit", () => {
  expect(formatExactDuration(hourMs + 1_500)).toBe("1 hour 1 s 500 ms");
});

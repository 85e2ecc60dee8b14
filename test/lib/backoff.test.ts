import { expect, it } from "vitest";
import { backoffMs } from "../../lib/backoff.js";

it("jitters over the full range, which doubles up to the maximum", () => {
  expect(backoffMs(0, 5, 250, 0)).toBe(5);
  expect(backoffMs(0, 5, 250, 1)).toBe(10);
  expect(backoffMs(3, 5, 250, 1)).toBe(80);
  expect(backoffMs(3, 5, 250, 0)).toBe(5);
  expect(backoffMs(5000, 5, 250, 1)).toBe(250);
  expect(backoffMs(0, 500, 250, 1)).toBe(500);
});

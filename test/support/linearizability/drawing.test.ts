import { readFileSync } from "node:fs";
import { join } from "node:path";
import { beforeEach, describe, expect, test } from "vitest";
import { tempDir } from "../tempDir.js";
import { distinctValue, generateHistory } from "./generator.js";
import { append, failed, get, hardHistory, put, unknown } from "./handMade.js";
import {
  assertLinearizable,
  checkHistory,
  drawHtml,
  type Illegal,
  type Operation,
} from "./index.js";
import { drawingDefaults } from "./limits.js";

function illegal(history: readonly Operation[]): Illegal {
  const verdict = checkHistory(history);
  if (verdict.verdict !== "illegal") throw new Error(`the history is ${verdict.verdict}`);
  return verdict;
}

const bars = (html: string, part: string): string[] =>
  [...html.matchAll(new RegExp(`<g class="${part} \\w+"><title>([^<]*)`, "g"))].map((m) => m[1]!);

const staleRead = [
  put("A", "old", [0, 1]),
  put("B", "<new>", [2, 3]),
  unknown(append("C", "late", [2, 4])),
  failed(put("C", "refused", [3, 5])),
  get("D", "old", [6, 7]),
  get("D", "after it", [8, 9]),
];

describe("the visualization of an illegal history", () => {
  test("marks linearized operations, the remaining ones, and the result that can't be linearized", () => {
    const html = drawHtml(illegal(staleRead));
    expect(bars(html, "placed").map((tip) => tip.split("\n")[0])).toEqual([
      "A: put &quot;old&quot;",
      "B: put &quot;&lt;new&gt;&quot;",
    ]);
    expect(bars(html, "unexplained")).toEqual([
      "D: get = &quot;old&quot;\nok, called at 6, returned at 7",
    ]);
    expect(bars(html, "left")).toHaveLength(2);
    expect(html.match(/class="client"/g)).toHaveLength(4);
    expect(html.match(/<circle/g)).toHaveLength(2);
  });

  test("is a self-contained page and escapes client data", () => {
    const html = drawHtml(illegal(staleRead));
    expect(html).toMatch(/^<!doctype html>/);
    expect(html).not.toMatch(/(src|href)=/);
    expect(html).not.toContain("<new>");
  });

  test("puts a client's overlapping operations on separate rows", () => {
    const html = drawHtml(
      illegal([put("A", "x", [0, 9]), put("A", "y", [1, 8]), get("B", "z", [2, 3])]),
    );
    const rows = [...html.matchAll(/<rect x="[\d.]+" y="(\d+)" width="[\d.]+" height="20"/g)];
    expect(new Set(rows.map((row) => row[1])).size).toBe(3);
  });

  test("shows only the last operations before the contradiction of a large history", () => {
    const shape = { seed: 3, operations: 2_000, clients: 4, keys: 1, unknownShare: 0.01 };
    const weights = { put: 1, append: 1, get: 2 };
    const history = generateHistory({ ...shape, weights, value: distinctValue });
    const end = Math.max(...history.map(({ callTime }) => callTime)) + 10;
    const stale: Operation = { ...get("reader", "never", [end, end + 1]), key: history[0]!.key };
    const html = drawHtml(illegal([...history, stale]));
    expect(html).toContain(`${drawingDefaults.maxOperationsDrawn} of 2001 operations are drawn`);
    expect(bars(html, "unexplained")).toHaveLength(1);
    expect(html.match(/<tr><td>/g)).toHaveLength(drawingDefaults.maxShownRows);
  });

  test("can also be drawn for an undecided history", () => {
    const limits = { maxStepsPerKey: 1 };
    const history = hardHistory(10);
    const verdict = checkHistory(history, { limits });
    if (verdict.verdict !== "undecided") throw new Error(`the history is ${verdict.verdict}`);
    expect(bars(drawHtml(verdict), "left")).toHaveLength(history.length);
  });
});

describe("assertLinearizable", () => {
  let directory = "";
  beforeEach(() => void (directory = tempDir()));

  test("explains the violation and writes the visualization to drawTo", () => {
    const drawTo = join(directory, "history.html");
    const check = (): unknown => assertLinearizable(staleRead, { drawTo });
    expect(check).toThrow('key "k": get = "old" by D cannot be linearized');
    expect(check).toThrow(`drawn in ${drawTo}`);
    expect(readFileSync(drawTo, "utf8")).toBe(drawHtml(illegal(staleRead)));
  });

  test("returns the verdict for a legal history and writes nothing", () => {
    const drawTo = join(directory, "history.html");
    expect(assertLinearizable(staleRead.slice(0, 4), { drawTo })).toMatchObject({ operations: 4 });
    expect(() => readFileSync(drawTo)).toThrow("ENOENT");
  });
});

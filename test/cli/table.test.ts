import { expect, test } from "vitest";
import { formatTable } from "../../cli/table.js";

test("a long cell doesn't pad the other rows", () => {
  const long = "x".repeat(60_000);
  const rows = ["a", long, "longer"].map((name) => [name, "1"]);
  expect(formatTable(["NAME", "N"], rows)).toBe(`NAME    N\na       1\n${long}  1\nlonger  1\n`);
});

test("a table may have more rows than a function may have arguments", () => {
  const rows = Array.from({ length: 200_000 }, () => ["a"]);
  expect(formatTable(["NAME"], rows)).toHaveLength("NAME\n".length + 2 * rows.length);
});

import { readFileSync } from "node:fs";
import { expect, test } from "vitest";

/** Rows of `test/raft/README.md`: the second cell is a test file, the third a test title. */
const rows = readFileSync("test/raft/README.md", "utf8")
  .split("\n")
  .map((line) => line.split("|").map((cell) => cell.trim()))
  .flatMap(([, , file = "", name = ""]) => (file.startsWith("`") ? [{ file, name }] : []));

test("the README lists the rules", () => {
  expect(rows.length).toBeGreaterThan(40);
});

test.each(rows)("$file has $name", ({ file, name }) => {
  expect(readFileSync(file.replaceAll("`", ""), "utf8")).toContain(`"${name}`);
});

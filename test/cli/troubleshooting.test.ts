import { readFileSync } from "node:fs";
import { expect, it } from "vitest";
import { clerkErrorCodes } from "../../clerk/clerkError.js";
import { storageErrorCodes } from "../../lib/files/storageError.js";
import { faultFindingIds, loadFindingIds } from "../../lib/findings.js";

const sections = readFileSync("docs/guides/troubleshooting.md", "utf8").split(/^## /m);
const heading = /^### (.+)\n\n\w/gm;
const tableRow = /^\| `(\w+)` +\| \w/gm;

it.each([
  ["Findings", heading, [...loadFindingIds, ...faultFindingIds]],
  ["Clerk errors", tableRow, Object.keys(clerkErrorCodes)],
  ["Storage errors", tableRow, Object.keys(storageErrorCodes)],
])("the troubleshooting guide lists all %s, in order", (title, entry, names) => {
  const section = sections.find((text) => text.startsWith(title))!;
  expect(Array.from(section.matchAll(entry), ([, name]) => name)).toEqual(names.toSorted());
});

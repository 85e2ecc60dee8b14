// Usage: npm run docs [-- --update]
// Builds the documentation site into docs/site/build/html, and checks the API report and the API reference.
// With --update, rewrites both.

import * as fs from "node:fs";
import { parseArgs } from "node:util";
import { build } from "vitepress";
import { createApiSidebars, writeReference } from "./api.js";
import { formatPage } from "./apiPage.js";
import { formatReport } from "./apiReport.js";
import { findDeadLinks, writePages } from "./pages.js";

const { update } = parseArgs({ options: { update: { type: "boolean" } } }).values;
const pages = "docs/site/build/pages";

function exitOn(errors) {
  if (errors.length === 0) return;
  console.error(errors.join("\n"));
  process.exit(1);
}

function compare(file, expected) {
  const actual = fs.readFileSync(file, "utf8");
  if (actual === expected) return [];
  const [before, after] = [actual, expected].map((text) => new Set(text.split("\n")));
  return [
    ...[...before].filter((line) => !after.has(line)).map((line) => `- ${line}`),
    ...[...after].filter((line) => !before.has(line)).map((line) => `+ ${line}`),
    `The public API differs from ${file}. If that is intended, run \`npm run docs -- --update\`.`,
  ];
}

fs.rmSync("docs/site/build", { recursive: true, force: true });
const project = await writeReference(`${pages}/api`);
if (project === null) exitOn(["Document or export the names above, or mark them @internal."]);
const generated = [
  ["docs/site/api.txt", formatReport(project)],
  ["docs/reference/api.md", formatPage(project)],
];
if (update) for (const [file, text] of generated) fs.writeFileSync(file, text);
else exitOn(generated.flatMap(([file, text]) => compare(file, text)));

const { sidebar, errors } = writePages(pages);
exitOn(errors);

const sidebars = { ...createApiSidebars(`${pages}/api`), "/": sidebar };
fs.writeFileSync("docs/site/build/sidebar.json", JSON.stringify(sidebars));
await build("docs/site");
exitOn(findDeadLinks("docs/site/build/html"));
console.log("To view the site, run `npm run --prefix docs/site preview`.");

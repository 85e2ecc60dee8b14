// Usage: npm run docs [-- --update]
// Builds the documentation site into docs/site/build/html, and checks the API report. With --update, rewrites the report.

import * as fs from "node:fs";
import { parseArgs } from "node:util";
import { build } from "vitepress";
import { createApiSidebars, formatReport, writeReference } from "./api.js";
import { findDeadLinks, writePages } from "./pages.js";

const { update } = parseArgs({ options: { update: { type: "boolean" } } }).values;
const pages = "docs/site/build/pages";
const reportFile = "docs/site/api.txt";

function exitOn(errors) {
  if (errors.length === 0) return;
  console.error(errors.join("\n"));
  process.exit(1);
}

function compareReport(report) {
  const [before, after] = [fs.readFileSync(reportFile, "utf8"), report].map(
    (text) => new Set(text.split("\n")),
  );
  return [
    ...[...before].filter((line) => !after.has(line)).map((line) => `- ${line}`),
    ...[...after].filter((line) => !before.has(line)).map((line) => `+ ${line}`),
    `The public API differs from ${reportFile}. If that is intended, run \`npm run docs -- --update\`.`,
  ];
}

fs.rmSync("docs/site/build", { recursive: true, force: true });
const { sidebar, errors } = writePages(pages);
exitOn(errors);

const project = await writeReference(`${pages}/api`);
if (project === null) exitOn(["Document or export the names above, or mark them @internal."]);
const report = formatReport(project);
if (update) fs.writeFileSync(reportFile, report);
else if (report !== fs.readFileSync(reportFile, "utf8")) exitOn(compareReport(report));

const sidebars = { ...createApiSidebars(`${pages}/api`), "/": sidebar };
fs.writeFileSync("docs/site/build/sidebar.json", JSON.stringify(sidebars));
await build("docs/site");
exitOn(findDeadLinks("docs/site/build/html"));
console.log("To view the site, run `npm run --prefix docs/site preview`.");

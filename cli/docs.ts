/** `npx mprpc-raft docs`: prints the documentation that is installed with the package. */

import { readdirSync, readFileSync } from "node:fs";
import path from "node:path";
import { exitCodes, UsageError, type Command } from "./commandLine.js";
import { resolvePackageFile } from "./packageFile.js";

const description = `Prints a page of the documentation as Markdown, or one of its sections. Without
PAGE, lists the pages and shows where they are installed. SECTION is a heading,
as in "npx mprpc-raft docs cluster exit-codes". PAGE may also be a link from a
guide, such as cluster.md#exit-codes, or a name from the API, such as startNode.`;

const notes = `Exit codes: 0 success; 2 usage error.`;

export const command: Command = {
  name: "npx mprpc-raft docs",
  operands: "[page] [section]",
  description,
  notes,
  async run(_values, operands, terminal) {
    // The pages link to each other as in "../reference/limits.md#section", so accept that form too.
    const [link, section] = operands.flatMap((operand) => operand.split("#"));
    const name = link?.replaceAll(/^(\.\.\/)?(guides\/)?|\.md$/g, "");
    const directory = resolvePackageFile("docs");
    const pages = readPages(directory);
    if (name === undefined) {
      const list = [...pages].map(
        ([each, text]) => `  ${each.padEnd(30)} ${/^# (.*)/m.exec(text)?.[1] ?? ""}\n`,
      );
      const hint = 'To get started, run "npx mprpc-raft docs tutorial".';
      await terminal.writeOut(`Pages in ${directory}:\n\n${list.join("")}\n${hint}\n`);
      return exitCodes.done;
    }
    await terminal.writeOut(findText(pages, name, section));
    return exitCodes.done;
  },
};

function findText(pages: ReadonlyMap<string, string>, name: string, section?: string): string {
  const page =
    pages.get(name === "CHANGELOG" ? "changelog" : name) ?? pages.get(`reference/${name}`);
  if (page !== undefined) return section === undefined ? page : findSection(page, section);
  const api = pages.get("reference/api")!;
  if (api.includes(`### ${name}\n`)) return findSection(api, name);
  throw new UsageError(`unknown page "${name}": "npx mprpc-raft docs" lists them`);
}

/** Returns the pages by name, with the guides first. A guide's name omits its directory. */
function readPages(directory: string): Map<string, string> {
  const files = readdirSync(directory, { recursive: true, encoding: "utf8" })
    .filter((file) => file.endsWith(".md") && !file.startsWith(`site${path.sep}`))
    .map((file) => file.replaceAll(path.sep, "/"))
    .sort((a, b) => +b.startsWith("guides/") - +a.startsWith("guides/") || a.localeCompare(b));
  const pages = new Map(
    files.map((file) => [
      file.replaceAll(/^guides\/|\.md$/g, ""),
      readFileSync(path.join(directory, file), "utf8"),
    ]),
  );
  return pages.set("changelog", readFileSync(resolvePackageFile("CHANGELOG.md"), "utf8"));
}

/** Returns a section with its subsections. */
function findSection(page: string, name: string): string {
  const headings = [...page.matchAll(/^(##+) (.*)$/gm)].map(({ 1: marks, 2: title, index }) => ({
    level: marks!.length,
    title: title!,
    index,
  }));
  const wanted = toAnchor(name);
  const start =
    headings.find(({ title }) => title === name) ??
    headings.find(({ title }) => toAnchor(title) === wanted);
  if (start === undefined) {
    // The API reference has hundreds of sections, so prefer the similar ones.
    const similar = headings.filter(({ title }) => toAnchor(title).includes(wanted));
    const names = (similar.length > 0 ? similar : headings).map(({ title }) => toAnchor(title));
    throw new UsageError(`unknown section "${name}": the page has ${names.join(", ")}`);
  }
  const end = headings.find(({ level, index }) => index > start.index && level <= start.level);
  return page.slice(start.index, end?.index);
}

function toAnchor(title: string): string {
  return title
    .toLowerCase()
    .replaceAll(/[^\w -]/g, "")
    .replaceAll(" ", "-");
}

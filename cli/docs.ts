/** `npx mprpc-raft docs`: prints the documentation that is installed with the package. */

import { readdirSync, readFileSync } from "node:fs";
import path from "node:path";
import { findSimilarNames } from "../lib/similarNames.js";
import { exitCodes, UsageError, type Command } from "./commandLine.js";
import {
  findHeadings,
  getTitle,
  listApiEntries,
  listSections,
  toAnchor,
  type Section,
} from "./docs/sections.js";
import { resolvePackageFile } from "./packageFile.js";

const description = `Prints a page of the documentation as Markdown, or one of its sections. Without
PAGE, lists the pages and shows where they are installed. SECTION is a heading,
as in "npx mprpc-raft docs cluster exit-codes". PAGE may also be a link from a
guide, such as cluster.md#exit-codes, or a name from the API, such as startNode,
Job.commit or enqueue. Any other words are searched for in the headings.`;

const notes = `Exit codes: 0 success; 2 usage error.`;

/** If more entries of the API share a name, such as `timeoutMs`, they are only listed. */
const maxPrintedEntries = 6;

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
      const list = [...pages].map(([each, text]) => `  ${each.padEnd(30)} ${getTitle(text)}\n`);
      const hint = 'To get started, run "npx mprpc-raft docs tutorial".';
      await terminal.writeOut(`Pages in ${directory}:\n\n${list.join("")}\n${hint}\n`);
      return exitCodes.done;
    }
    await terminal.writeOut(findText(pages, name, section));
    return exitCodes.done;
  },
};

function findText(pages: ReadonlyMap<string, string>, name: string, section?: string): string {
  const api = pages.get("reference/api")!;
  const page =
    pages.get(name === "CHANGELOG" ? "changelog" : name) ?? pages.get(`reference/${name}`);
  if (page === undefined) {
    const entries = listApiEntries(api);
    const wanted = section === undefined ? name : `${name}.${section}`;
    const prose = [...pages].filter(([each, text]) => text !== api && each !== "changelog");
    const text = findApiText(entries, wanted) ?? searchHeadings(prose, wanted);
    if (text !== undefined) return text;
    const names = [...pages.keys(), ...entries.map((entry) => entry.name)];
    const advice = suggest(wanted, names) ?? '"npx mprpc-raft docs" lists the pages';
    throw new UsageError(`unknown page or API name "${wanted}": ${advice}`);
  }
  if (section === undefined) return page;

  const isApi = page === api;
  const sections = isApi ? listApiEntries(page) : listSections(page);
  const text =
    (isApi ? findApiText(sections, section) : undefined) ??
    sections.find((each) => each.name === section)?.text ??
    sections.find((each) => toAnchor(each.name) === toAnchor(section))?.text ??
    (isApi ? undefined : searchHeadings([[name, page]], section));
  if (text !== undefined) return text;
  const names = sections.map((each) => (isApi ? each.name : toAnchor(each.name)));
  const advice = suggest(section, names) ?? `"npx mprpc-raft docs ${name}" prints the whole page`;
  throw new UsageError(`unknown section "${section}": ${advice}`);
}

/** Returns the entries that have this name, or else those that have it in another case or as a member's name. */
function findApiText(entries: readonly Section[], wanted: string): string | undefined {
  const isWanted = (name: string): boolean => name.toLowerCase() === wanted.toLowerCase();
  const exact = entries.filter(({ name }) => name === wanted);
  const found =
    exact.length > 0
      ? exact
      : entries.filter(({ name }) => isWanted(name) || isWanted(name.replace(/^\w+\./, "")));
  if (found.length === 0) return undefined;
  if (found.length <= maxPrintedEntries) return found.map(({ text }) => text).join("");
  const names = [...new Set(found.map(({ name }) => name))];
  const list = names.map((name) => `  ${name}\n`).join("");
  return `Several entries have this name:\n\n${list}\nTo print one, run "npx mprpc-raft docs ${names[0]}".\n`;
}

/** Returns the section whose heading has the words of `query`, or a list of commands if there are several. */
function searchHeadings(
  pages: readonly (readonly [name: string, text: string])[],
  query: string,
): string | undefined {
  const found = pages.flatMap(([page, whole]) =>
    findHeadings(whole, query).map(({ name, text }) => ({
      operands: text === whole ? page : `${page} ${toAnchor(name)}`,
      text,
    })),
  );
  if (found.length <= 1) return found[0]?.text;
  const commands = new Set(found.map(({ operands }) => `  npx mprpc-raft docs ${operands}\n`));
  return `Several headings match:\n\n${[...commands].join("")}`;
}

function suggest(wanted: string, names: readonly string[]): string | undefined {
  const similar = findSimilarNames(wanted, names);
  return similar.length === 0 ? undefined : `did you mean ${similar.join(", ")}?`;
}

/** Returns the pages by name, with the guides first. A guide's name omits its directory. */
function readPages(directory: string): Map<string, string> {
  // In a checkout, the site's folder has thousands of installed files.
  const files = readdirSync(directory, { withFileTypes: true })
    .filter(({ name }) => name !== "site")
    .flatMap((entry) =>
      entry.isDirectory()
        ? readdirSync(path.join(directory, entry.name)).map((file) => `${entry.name}/${file}`)
        : entry.name,
    )
    .filter((file) => file.endsWith(".md"))
    .sort((a, b) => +b.startsWith("guides/") - +a.startsWith("guides/") || a.localeCompare(b));
  const pages = new Map(
    files.map((file) => [
      file.replaceAll(/^guides\/|\.md$/g, ""),
      readFileSync(path.join(directory, file), "utf8"),
    ]),
  );
  return pages.set("changelog", readFileSync(resolvePackageFile("CHANGELOG.md"), "utf8"));
}

/** Splits the pages of the documentation into the parts that can be printed by name. */

export interface Section {
  readonly name: string;
  readonly text: string;
}

/** Returns each section of a page, with its subsections. */
export function listSections(page: string): Section[] {
  const headings = [...page.matchAll(/^(##+) (.*)$/gm)].map(({ 1: marks, 2: name, index }) => ({
    level: marks!.length,
    name: name!,
    index,
  }));
  return headings.map((start) => {
    const end = headings.find(({ level, index }) => index > start.index && level <= start.level);
    return { name: start.name, text: page.slice(start.index, end?.index) };
  });
}

export function getTitle(page: string): string {
  return /^# (.*)/m.exec(page)?.[1] ?? "";
}

/** Returns the sections, and the page itself, in whose heading each word of `query` starts a word. */
export function findHeadings(page: string, query: string): Section[] {
  const wanted = toWords(query);
  if (wanted.length === 0) return [];
  return [{ name: getTitle(page), text: page }, ...listSections(page)].filter(({ name }) =>
    wanted.every((start) => toWords(name).some((word) => word.startsWith(start))),
  );
}

function toWords(text: string): string[] {
  return text.toLowerCase().match(/[\p{L}\p{N}]+/gu) ?? [];
}

/** Matches a list item that starts with a name in backticks, with its indented lines. */
const memberPattern = /^- `+ ?(\w+).*\n(?:\n* {2}.*\n)*/gm;

/** Returns the exports of the API reference and their members. Only the methods of classes have headings there. */
export function listApiEntries(api: string): Section[] {
  return listSections(api).flatMap((section) => {
    if (!section.text.startsWith("### ")) return [section];
    const [beforeMethods] = section.text.split("\n#### ");
    const members = [...beforeMethods!.matchAll(memberPattern)].map(([item, member]) => {
      const name = `${section.name}.${member}`;
      return { name, text: `#### ${name}\n\n${item}\n` };
    });
    return [section, ...members];
  });
}

export function toAnchor(title: string): string {
  return title
    .toLowerCase()
    .replaceAll(/[^\w -]/g, "")
    .replaceAll(" ", "-");
}

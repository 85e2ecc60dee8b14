import { existsSync, readdirSync, readFileSync } from "node:fs";
import path from "node:path";
import { expect, test } from "vitest";

const pages = [
  ...readdirSync("."),
  ...readdirSync("docs", { recursive: true, encoding: "utf8" }).map((name) =>
    path.join("docs", name),
  ),
  "test/README.md",
].filter((name) => name.endsWith(".md"));

/** Top-level directories, used to tell a project path (`raft/raft.ts`) from an example key (`a/b`). */
const directories = readdirSync(".", { withFileTypes: true })
  .filter((entry) => entry.isDirectory())
  .map(({ name }) => name);

test.each(pages)("%s references only files that exist", (page) => {
  const text = readFileSync(page, "utf8");
  const links = [...text.matchAll(/\]\(([^)#:\s]+)(?:#[^)]*)?\)/g)].map(([, link]) =>
    path.join(path.dirname(page), link!),
  );
  const named = [...text.matchAll(/`([\w./-]+\/[\w.-]*)`/g)]
    .map(([, file]) => file!)
    .filter((file) => directories.includes(file.split("/")[0]!));
  const missing = [...links, ...named].filter(
    (file) => !existsSync(file) && !existsSync(path.join(path.dirname(page), file)),
  );
  expect(missing).toEqual([]);
});

/** Returns the anchors that GitHub generates for a page's headings. */
function getAnchors(page: string): string[] {
  return [...readFileSync(page, "utf8").matchAll(/^#+ (.*)$/gm)].map(([, heading]) =>
    heading!
      .toLowerCase()
      .replaceAll(/[^\w -]/g, "")
      .replaceAll(" ", "-"),
  );
}

test.each(pages)("%s links only to headings that exist", (page) => {
  const links = [...readFileSync(page, "utf8").matchAll(/\]\(([^)#:\s]+\.md)?#([^)]*)\)/g)];
  const dead = links.filter(([, file, anchor]) => {
    const target = file === undefined ? page : path.join(path.dirname(page), file);
    return !getAnchors(target).includes(anchor!);
  });
  expect(dead.map(([link]) => link)).toEqual([]);
});

test("README.md lists exactly the dependencies of the package", () => {
  const { dependencies, peerDependencies } = JSON.parse(
    readFileSync("package.json", "utf8"),
  ) as Record<string, object>;
  const [, section] = readFileSync("README.md", "utf8").split("\n## Dependencies\n");
  const listed = [...section!.matchAll(/^\| ([@a-z].*?) +\|/gm)].flatMap(([, names]) =>
    names!.split(", "),
  );
  expect(listed.sort()).toEqual(Object.keys({ ...dependencies, ...peerDependencies }).sort());
});

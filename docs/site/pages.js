// Collects the site's pages from the repository's Markdown, checks their references, and derives the navigation.

import * as fs from "node:fs";
import { posix as path } from "node:path";

const index = "docs/README.md";
const isFile = (file) => fs.existsSync(file) && fs.statSync(file).isFile();
const isImage = (file) => /\.(png|svg|jpg|gif|webp)$/.test(file);
const listMarkdown = (directory, recursive) =>
  fs
    .readdirSync(directory, { recursive })
    .filter((name) => name.endsWith(".md") && !/^site\b/.test(name))
    .map((name) => path.join(directory, name.replaceAll("\\", "/")));

/** The page for a file or directory. Source files get pages too, so that the site needs no link to a repository. */
function toPage(file) {
  if (file.endsWith(".md")) return file.replace(/README\.md$/, "index.md");
  return isFile(file) ? `source/${file.replace(/^\./, "")}.md` : path.join(file, "index.md");
}

/** Writes all of docs/, the top-level Markdown files, and whatever they link to. Returns the sidebar and the errors. */
export function writePages(target) {
  const errors = [];
  const files = new Set([...listMarkdown(".", false), ...listMarkdown("docs", true)]);
  for (const file of files) {
    const output = path.join(target, isImage(file) ? file : toPage(file));
    fs.mkdirSync(path.dirname(output), { recursive: true });
    if (isImage(file)) fs.copyFileSync(file, output);
    else fs.writeFileSync(output, rewriteLinks(file, readPage(file), files, errors));
  }
  const markdown = [...files].filter((file) => file.endsWith(".md"));
  errors.push(...markdown.flatMap(findMissingPaths));
  return { sidebar: createSidebar(markdown, errors), errors };
}

function readPage(file) {
  if (file.endsWith(".md")) return fs.readFileSync(file, "utf8");
  const body = isFile(file)
    ? `\`\`\`\`${getLanguage(file)}\n${fs.readFileSync(file, "utf8")}\`\`\`\``
    : fs
        .readdirSync(file)
        .map((name) => `- [${name}](${path.basename(file)}/${name})`)
        .join("\n");
  return `---\nsearch: false\n---\n\n# ${file}\n\n${body}\n`;
}

function getLanguage(file) {
  return /\.(ts|js|json|proto|py|sh|ya?ml)$/.exec(file)?.[1] ?? "text";
}

/** Matches code, which is skipped, or the target of a link or an image. */
const linkPattern =
  /^ *(`{3,})[^]*?^ *\1$|`[^`\n]+`|(\]\(|^\[[^\]]+\]: |\b(?:src|srcset|href)=")([^\s)"#]+)/gm;

/** Points relative links at the site's pages, and adds their targets to `files`. */
function rewriteLinks(file, text, files, errors) {
  return text.replace(linkPattern, (match, _fence, prefix, link) => {
    if (link === undefined || /^[a-z]+:/.test(link)) return match;
    let target = path.join(path.dirname(file), link).replace(/\/$/, "");
    if (isFile(`${target}/README.md`)) target = path.join(target, "README.md");
    if (!fs.existsSync(target) || target.startsWith("..")) {
      errors.push(`${file}: dead link to ${link}`);
      return match;
    }
    files.add(target);
    const page = isImage(target) ? target : toPage(target);
    return `${prefix}./${path.relative(path.dirname(toPage(file)), page)}`;
  });
}

/** Checks paths in backticks. Only those under a top-level directory count: `raft/raft.ts`, but not the key `a/b`. */
function findMissingPaths(file) {
  return [...fs.readFileSync(file, "utf8").matchAll(/`([\w.-]+)(\/[\w./-]*)`/g)]
    .filter(
      ([, directory]) => directory !== "node_modules" && fs.readdirSync(".").includes(directory),
    )
    .map(([, directory, rest]) => directory + rest)
    .filter(
      (named) => !fs.existsSync(named) && !fs.existsSync(path.join(path.dirname(file), named)),
    )
    .map((named) => `${file}: ${named} does not exist`);
}

/** One group per item of the index in docs/README.md, which must list every page of docs/, and one for the rest. */
function createSidebar(files, errors) {
  const unlisted = new Set(files);
  const toItem = (file, text) => {
    unlisted.delete(file);
    return { text, link: `/${toPage(file).replace(/(index)?\.md$/, "")}` };
  };
  const start = { items: [toItem("README.md", "Introduction"), toItem(index, "Architecture")] };
  const list = fs.readFileSync(index, "utf8").split("\n## Documentation\n")[1].split("\n## ")[0];
  const groups = [...list.matchAll(/^- \*\*(.+?)\*\*(.*(?:\n +.*)*)/gm)].map(([, text, links]) => ({
    text,
    collapsed: false,
    items: [...links.matchAll(/\[([^\]]+)\]\(([^)#]+\.md)\)/g)].map(([, label, link]) =>
      toItem(path.join("docs", link), capitalize(label)),
    ),
  }));
  for (const file of unlisted)
    if (file.startsWith("docs/") && !file.startsWith("docs/site/"))
      errors.push(`${file} is not in the navigation: list it in ${index}`);
  const others = [...unlisted].map((file) =>
    toItem(file, /^# (.+)/m.exec(fs.readFileSync(file, "utf8"))?.[1] ?? file),
  );
  return [start, ...groups, { text: "More", collapsed: false, items: others }];
}

/** Leaves names such as etcd and gRPC as they are. */
function capitalize(label) {
  return /^(etcd|curl|gRPC)\b/.test(label) ? label : label[0].toUpperCase() + label.slice(1);
}

/** Checks the links and anchors of the rendered site, which include those of the API reference and the navigation. */
export function findDeadLinks(site) {
  const pages = new Map(
    fs
      .readdirSync(site, { recursive: true })
      .filter((name) => name.endsWith(".html"))
      .map((name) => [
        `/${name.replaceAll("\\", "/")}`,
        fs.readFileSync(path.join(site, name), "utf8"),
      ]),
  );
  const errors = new Set();
  for (const [page, html] of pages) {
    for (const [, link] of html.matchAll(/<a [^>]*?href="(?![a-z]+:)([^"]+)"/g)) {
      const { pathname, hash } = new URL(link, `file://${page}`);
      const target = pages.get(decodeURI(pathname).replace(/\/$/, "/index.html"));
      const id = `id="${decodeURIComponent(hash.slice(1))}"`;
      if (target === undefined ? !isFile(site + pathname) : hash !== "" && !target.includes(id))
        errors.add(`${page}: dead link to ${link}`);
    }
  }
  return [...errors];
}

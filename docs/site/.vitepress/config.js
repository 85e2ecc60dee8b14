import { readFileSync } from "node:fs";
import { slug } from "github-slugger";
import { defineConfig } from "vitepress";

const readJson = (file) => JSON.parse(readFileSync(file, "utf8"));
const { name, description } = readJson("package.json");

// docs/site/build.js writes the pages and the sidebar.
export default defineConfig({
  title: name,
  description,
  head: [["link", { rel: "icon", href: "data:," }]],
  srcDir: "build/pages",
  outDir: "build/html",
  cacheDir: "build/cache",
  // Keeps the sidebar's data out of every page.
  metaChunk: true,
  // `findDeadLinks` also checks anchors, and allows links to localhost.
  ignoreDeadLinks: true,
  markdown: {
    // The same pages are read on GitHub, so they use its anchors and none of VitePress's syntax.
    anchor: { slugify: slug },
    attrs: { disable: true },
    config(md) {
      const { fence, code_inline: code } = md.renderer.rules;
      const { highlight } = md.options;
      // Highlighting is slow, and has no grammar for the hex dumps.
      const cache = new Map();
      md.options.highlight = (text, language) => {
        const key = `${language}\n${text}`;
        if (!cache.has(key))
          cache.set(key, highlight(text, language === "hex" ? "text" : language, ""));
        return cache.get(key);
      };
      md.renderer.rules.code_inline = (...args) => code(...args).replace("<code", "<code v-pre");
      md.renderer.rules.fence = (tokens, index, ...rest) =>
        tokens[index].info === "mermaid"
          ? `<Diagram source="${md.utils.escapeHtml(tokens[index].content)}" />`
          : fence(tokens, index, ...rest);
    },
  },
  vite: { logLevel: "warn", build: { chunkSizeWarningLimit: 2000 } },
  themeConfig: {
    nav: [
      { text: "Guides", link: "/", activeMatch: "^/(?!api/)" },
      { text: "API", link: "/api/", activeMatch: "^/api/" },
    ],
    sidebar: readJson("docs/site/build/sidebar.json"),
    outline: [2, 3],
    search: { provider: "local", options: { detailedView: true } },
  },
});

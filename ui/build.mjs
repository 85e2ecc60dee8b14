// Builds the page that each node serves: one HTML file, one script and one style sheet in dist/ui.
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { build } from "esbuild";

rmSync("dist/ui", { recursive: true, force: true });
await build({
  entryPoints: ["ui/main.tsx", "ui/style.css", "ui/index.html"],
  outdir: "dist/ui",
  bundle: true,
  minify: true,
  format: "esm",
  target: "es2022",
  jsx: "automatic",
  jsxImportSource: "preact",
  loader: { ".html": "copy" },
  logLevel: "warning",
});

const bundled = ["preact"];
const licenses = bundled.map(
  (name) => `${name}\n\n${readFileSync(`node_modules/${name}/LICENSE`, "utf8")}`,
);
writeFileSync("dist/ui/licenses.txt", licenses.join("\n\n"));

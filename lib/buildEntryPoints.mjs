// Builds dist/cjs, which Node.js and Jest load for both `import` and `require`. One copy of the code serves both, so
// `instanceof ClerkError` holds in a program that mixes them. Bundlers take the ES modules in dist instead, through
// the "module" condition in package.json.
import { cpSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import path from "node:path";
import { build } from "esbuild";

const bundle = path.resolve("dist/cjs/bundle.js");
const entryPoints = Object.entries(JSON.parse(readFileSync("package.json", "utf8")).exports);

rmSync("dist/cjs", { recursive: true, force: true });
// Each entry point is a function, so a client runs no server code and needs no optional peer dependency.
const loaders = entryPoints.map(
  ([name, { module }]) => `exports["${name}"] = () => require("${module}");`,
);
await build({
  stdin: { contents: loaders.join("\n"), resolveDir: "." },
  outfile: bundle,
  bundle: true,
  packages: "external",
  platform: "node",
  format: "cjs",
  // Jest supports neither `import()` nor `import.meta` in CommonJS.
  supported: { "dynamic-import": false },
  define: { "import.meta.url": "bundleUrl" },
  banner: {
    js: '"use strict";\nconst bundleUrl = require("node:url").pathToFileURL(__filename).href;',
  },
  logLevel: "warning",
});
writeFileSync("dist/cjs/package.json", '{ "type": "commonjs" }\n');

// Below that package.json, TypeScript reads the same declarations as CommonJS.
const filter = (file) => file.endsWith(".d.ts") || statSync(file).isDirectory();
for (const folder of "adapters clerk config kvserver lib proto raft rpc testing".split(" "))
  cpSync(`dist/${folder}`, `dist/cjs/${folder}`, { recursive: true, filter });

// An ES module can import only the names that Node.js finds in the text of a CommonJS file.
const load = createRequire(import.meta.url)(bundle);
for (const [name, { default: file }] of entryPoints) {
  const bundlePath = path.relative(path.dirname(file), bundle).replaceAll(path.sep, "/");
  const lines = [
    '"use strict";',
    `const entryPoint = require("${bundlePath}")["${name}"]();`,
    ...Object.keys(load[name]()).map((key) => `exports.${key} = entryPoint.${key};`),
  ];
  writeFileSync(file, `${lines.join("\n")}\n`);
}

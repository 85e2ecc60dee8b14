/** How the generator adapts to the project around its output. stubs.package.ts runs the output in such projects. */

import { mkdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { expect, test } from "vitest";
import { command } from "../../../cli/gen.js";
import { tempDir } from "../../support/tempDir.js";
import { runInTerminal } from "../../support/terminal.js";

type Files = Readonly<Record<string, string>>;

function createProject(files: Files): string {
  const dir = tempDir();
  for (const [name, text] of Object.entries({ "a.proto": 'syntax = "proto3";', ...files })) {
    mkdirSync(dirname(join(dir, name)), { recursive: true });
    writeFileSync(join(dir, name), text);
  }
  return dir;
}

const generate = (dir: string, ...flags: string[]) =>
  runInTerminal(command, ["--out", join(dir, "src/gen"), ...flags, join(dir, "a.proto")]);

const readFormat = (dir: string): string =>
  /^import /m.test(readFileSync(join(dir, "src/gen/services.js"), "utf8")) ? "esm" : "cjs";

const esm = '{ "type": "module" }';

test.each<[Files, string[], string]>([
  [{}, [], "esm"],
  [{ "package.json": "{}" }, [], "cjs"],
  [{ "package.json": `\uFEFF${esm}` }, [], "esm"],
  [{ "package.json": esm, "src/package.json": "{}" }, [], "cjs"],
  [{ "package.json": "{}", "src/gen/package.json": esm }, [], "esm"],
  [{ "package.json": "{}" }, ["--format", "esm"], "esm"],
  [{ "package.json": esm }, ["--format", "cjs"], "cjs"],
  [{ "package.json": "{" }, ["--format", "cjs"], "cjs"],
])("the files %j and the flags %j give the format %s", async (files, flags, format) => {
  const dir = createProject(files);
  expect(await generate(dir, ...flags)).toEqual({ code: 0, out: "", err: "" });
  expect(readFormat(dir)).toBe(format);
});

test("a linked directory has the format of its target's package, as in Node.js", async () => {
  const dir = createProject({ "package.json": esm });
  symlinkSync(createProject({ "package.json": "{}" }), join(dir, "src"));
  await generate(dir);
  expect(readFormat(dir)).toBe("cjs");
});

test.each(["{", "", "null"])("the malformed package.json %j is named", async (text) => {
  const { code, err } = await generate(createProject({ "package.json": text }));
  expect(code).toBe(1);
  expect(err).toMatch(/^mprpc-raft: cannot read \S+package.json .*: fix it, or pass --format\n$/);
});

test("an unknown format is rejected", async () => {
  const { code, err } = await generate(createProject({}), "--format", "amd");
  expect(code).toBe(2);
  expect(err).toContain("--format must be esm or cjs, not amd");
});

const config = (options: string, bases: string[] = []): string =>
  `{ "extends": ${JSON.stringify(bases)}, "compilerOptions": { ${options} } }`;
const outDir = '"outDir": "dist"';
const allowsJs = { "base.json": config(`${outDir}, "allowJs": true`) };

test.each<[string, string, Files]>([
  ["an outDir", config(outDir), {}],
  ["allowJs false", config('"allowJs": false', ["./base.json"]), allowsJs],
  ["allowJs in comments", config(`// "allowJs": true,\n/*\n"allowJs": true, */ ${outDir},`), {}],
  ["comment marks in strings", config(`"paths": { "@/*": ["a//b"] }, ${outDir}, "x": "*/"`), {}],
  ["an inherited outDir", '{ "extends": "./base" }', { "base.json": config(outDir) }],
  ["only .ts files included", `{ "extends": "./base", "include": ["src/**/*.ts"] }`, allowsJs],
  ["a list of files", `{ "extends": "./base", "files": ["src/app.ts"] }`, allowsJs],
  ["a missing base", config(outDir, ["./missing.json"]), {}],
  ["a cycle", config(outDir, ["./tsconfig.json", "./tsconfig.json"]), {}],
])("a tsconfig.json with %s gets a hint", async (_, text, files) => {
  const { code, err } = await generate(createProject({ "tsconfig.json": text, ...files }));
  expect(code).toBe(0);
  expect(err).toMatch(/^mprpc-raft: set "allowJs": true in \S+tsconfig.json, .*\n$/);
});

test.each<[string, string, Files]>([
  ["allowJs", config(`${outDir}, "allowJs": true`), {}],
  ["the stubs included", `{ "extends": "./base", "include": ["**/*.ts", "src/gen"] }`, allowsJs],
  ["checkJs", config(`${outDir}, "checkJs": true`), {}],
  ["noEmit", config(`${outDir}, "noEmit": true`), {}],
  ["an outDir in a comment", config(`// ${outDir}\n`), {}],
  [
    "allowJs from a package",
    config(outDir, ["base/tsconfig.json"]),
    { "node_modules/base/tsconfig.json": config('"allowJs": true') },
  ],
  ["a syntax error", `{ ${outDir}`, {}],
])("a tsconfig.json with %s gets no hint", async (_, text, files) => {
  const dir = createProject({ "tsconfig.json": text, ...files });
  expect(await generate(dir)).toEqual({ code: 0, out: "", err: "" });
});

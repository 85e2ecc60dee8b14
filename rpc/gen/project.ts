/** Reads the configuration of the project that contains the generated files. */

import { existsSync, readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { dirname, join } from "node:path";
import { getErrorMessage } from "../../lib/errors.js";
import type { ModuleFormat } from "./module.js";

/** Matches a string, in group 1, or what JSON forbids and tsconfig.json allows: a comment or a byte order mark. */
const stringOrComment = /("(?:\\.|[^"\\])*")|\/\/[^\n]*|\/\*.*?\*\/|^\uFEFF/gs;
const stringOrTrailingComma = /("(?:\\.|[^"\\])*")|,(?=\s*[}\]])/g;

/**
 * Returns the format in which Node.js loads the .js files of `directory`, or "esm" outside of a package.
 * @throws Error if the package.json is malformed.
 */
export function findModuleFormat(directory: string): ModuleFormat {
  const file = findNearest(directory, "package.json");
  try {
    return file === undefined || readJson(file)["type"] === "module" ? "esm" : "cjs";
  } catch (cause) {
    throw new Error(`cannot read ${file} (${getErrorMessage(cause)}): fix it, or pass --format`, {
      cause,
    });
  }
}

/** Returns the tsconfig.json of `directory` if `tsc` would leave its .js files out of the `outDir`. */
export function findTsconfigWithoutJs(directory: string): string | undefined {
  const file = findNearest(directory, "tsconfig.json");
  if (file === undefined) return undefined;
  const config = readTsconfig(file, file, []);
  const { outDir, noEmit, checkJs, allowJs = checkJs, files, include = files ? [] : "*" } = config;
  // An import finds only the .d.ts file, so `include` has to match the .js file.
  const includesOnlyTs = [include]
    .flat()
    .every((pattern) => /\.[cm]?tsx?$/.test(pattern as string));
  return outDir && !noEmit && (!allowJs || includesOnlyTs) ? file : undefined;
}

/** Merges a file's fields, its `compilerOptions` and its bases. A file that can't be read counts as empty, because `tsc` reports it. */
function readTsconfig(name: string, from: string, visited: string[]): Record<string, unknown> {
  try {
    const file = createRequire(from).resolve(name);
    if (visited.includes(file)) return {};
    const { extends: bases = [], compilerOptions, ...fields } = readJson(file);
    const inherited = [bases]
      .flat()
      .map((base) => readTsconfig(base as string, file, [...visited, file]));
    return Object.assign({}, ...inherited, fields, compilerOptions) as Record<string, unknown>;
  } catch {
    return {};
  }
}

function findNearest(directory: string, name: string): string | undefined {
  if (existsSync(join(directory, name))) return join(directory, name);
  return dirname(directory) === directory ? undefined : findNearest(dirname(directory), name);
}

function readJson(file: string): Record<string, unknown> {
  const text = readFileSync(file, "utf8").replace(stringOrComment, "$1");
  return JSON.parse(text.replace(stringOrTrailingComma, "$1")) as Record<string, unknown>;
}

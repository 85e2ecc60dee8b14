/** Inspects the project that contains the generated files. */

import { existsSync, readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { getErrorMessage } from "../../lib/errors.js";
import { header, type ModuleFormat } from "./module.js";

/**
 * Returns the format in which Node.js loads the .js files of `directory`, or "esm" outside of a package.
 * @throws Error if the package.json is malformed.
 */
export function findModuleFormat(directory: string): ModuleFormat {
  const file = findNearest(directory, "package.json");
  if (file === undefined) return "esm";
  try {
    // `trim` removes a byte order mark.
    const { type } = JSON.parse(readFileSync(file, "utf8").trim()) as { type?: string };
    return type === "module" ? "esm" : "cjs";
  } catch (cause) {
    throw new Error(`cannot read ${file} (${getErrorMessage(cause)}): fix it, or pass --format`, {
      cause,
    });
  }
}

/** Returns the path of the file `name` in `directory`, or in the nearest parent that has one. */
export function findNearest(directory: string, name: string): string | undefined {
  if (existsSync(join(directory, name))) return join(directory, name);
  return dirname(directory) === directory ? undefined : findNearest(dirname(directory), name);
}

/**
 * Rejects a hand-written module. Linters and compilers strip our header, but keep the import of the runtime in the .js
 * file. A .d.ts file may lose both, so it is checked only if it stands alone.
 */
export function checkReplaceable(stem: string, runtime: string): void {
  const path = [`${stem}.js`, `${stem}.d.ts`].find((each) => existsSync(each));
  const text = path === undefined ? "" : readFileSync(path, "utf8").trim();
  if (text !== "" && !text.includes(header.trim()) && !text.includes(runtime))
    throw new Error(`${path} was not written by this command: move it, or change --out`);
}

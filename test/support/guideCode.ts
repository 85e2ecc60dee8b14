import { readFileSync } from "node:fs";
import { compileFunction } from "node:vm";
import { transformSync } from "esbuild";

/**
 * Runs the TypeScript that `pattern` matches in a page of docs/guides/, and returns the value of the expression `result`.
 * @param scope the variables that the code uses but does not declare.
 */
export function evaluateGuide(
  page: string,
  pattern: RegExp,
  result: string,
  scope: Record<string, unknown>,
): unknown {
  const source = readFileSync(`docs/guides/${page}`, "utf8").match(pattern)!.join("\n");
  const { code } = transformSync(source, { loader: "ts" });
  const run = compileFunction(`${code}\nreturn ${result};`, Object.keys(scope));
  return run(...Object.values(scope));
}

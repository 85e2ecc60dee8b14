import { cpSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import path from "node:path";
import { expect, test } from "vitest";
import type * as Reader from "../../embed/readWorkerScript.cjs";
import { tempDir } from "../support/tempDir.js";

const require = createRequire(import.meta.url);

/** Runs a copy of the reader under another name, or beside another script. */
function readCopy(name: string, script: string) {
  const dir = tempDir();
  cpSync("embed/readWorkerScript.cjs", path.join(dir, name));
  mkdirSync(path.join(dir, "gen"));
  writeFileSync(path.join(dir, "gen/workerScript.cjs"), script);
  return (require(path.join(dir, name)) as typeof Reader).readWorkerScript();
}

test("an installed package reads the worker's script without parsing it", () => {
  const script = (require("../../embed/readWorkerScript.cjs") as typeof Reader).readWorkerScript();
  const file = readFileSync("embed/gen/workerScript.cjs");
  expect("bytes" in script && file.equals(script.bytes)).toBe(true);
  expect(require.cache[path.resolve("embed/gen/workerScript.cjs")]).toBeUndefined();
});

test.each([
  ["the reader is part of a bundle", "bundle.cjs", '\nexports.chunks = {\n"a": 1 };'],
  ["the script has been minified", "readWorkerScript.cjs", "exports.chunks={a:1};"],
])("the script's exports are used if %s", (_, name, script) => {
  expect(readCopy(name, script)).toEqual({ chunks: { a: 1 } });
});

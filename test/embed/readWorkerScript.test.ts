import { cpSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import path from "node:path";
import { runInNewContext } from "node:vm";
import { expect, test } from "vitest";
import type * as Script from "../../embed/gen/workerScript.cjs";
import type * as Reader from "../../embed/readWorkerScript.cjs";
import { loader } from "../../embed/spawnWorker.js";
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
});

test.each([
  ["the reader is part of a bundle", "bundle.cjs", '\nexports.chunks = {\n"a": 1 };'],
  ["the script has been minified", "readWorkerScript.cjs", "exports.chunks={a:1};"],
])("the script's exports are used if %s", (_, name, script) => {
  expect(readCopy(name, script)).toEqual({ chunks: { a: 1 } });
});

test("the loader finds the same chunks in the bytes as a parser does", () => {
  const bytes = readFileSync("embed/gen/workerScript.cjs");
  const chunks = runInNewContext(bytes.toString(), { exports: {} }) as typeof Script.chunks;
  const compiled: { code: string; lineOffset: number }[] = [];
  const builtins = {
    workerData: { script: { bytes } },
    compileFunction(code: string, _: string[], { lineOffset }: { lineOffset: number }) {
      compiled.push({ code: `${code}\n`, lineOffset });
      return () => {};
    },
  };
  const names = ["./main.js", ...Object.keys(chunks).filter((name) => name !== "./main.js")];
  runInNewContext(`${loader}; names.forEach(load);`, { require: () => builtins, Buffer, names });
  const differs = (name: string, at: number): boolean =>
    chunks[name]!.code !== compiled[at]?.code ||
    chunks[name]!.lineOffset !== compiled[at].lineOffset;
  expect(names.filter(differs)).toEqual([]);
});

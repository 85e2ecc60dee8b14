/** Users commit generated code, which calls internal functions of the runtime. See README.md. */

import { readdirSync, readFileSync } from "node:fs";
import path from "node:path";
import { describe, expect, test } from "vitest";
import { packageVersion } from "../../../lib/version.js";
import * as runtime from "../../../rpc/runtime.js";
import { runQuietly } from "../applications/support.js";
import { fixturesDir } from "./fixtures.js";

const runNode = (...args: string[]) => runQuietly([process.execPath, ...args], ".");

describe.each(readdirSync(fixturesDir))("the stubs of version %s", (version) => {
  test.each(["number", "bigint"])("with --int64 %s compile and run", async (int64) => {
    const stubs = path.join(fixturesDir, version, "stubs", int64);
    const flags = "--ignoreConfig --noEmit --strict --module nodenext --types node".split(" ");
    await runNode("node_modules/typescript/bin/tsc", ...flags, `${stubs}/services.d.ts`);
    expect(await runNode("test/system/formats/callStubs.mjs", stubs, int64)).toBe(`${int64}\n`);
  });
});

test("the stubs of this version use every export of the runtime", () => {
  const stubs = path.join(fixturesDir, packageVersion(), "stubs/number");
  const code = ["messages", "services"].map((name) => readFileSync(`${stubs}/${name}.js`)).join();
  expect(Object.keys(runtime).filter((name) => !code.includes(`$.${name}`))).toEqual([]);
});

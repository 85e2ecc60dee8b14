/** Embeds the installed package on each runtime, and in the bundles of esbuild and Bun. */

import { readFile } from "node:fs/promises";
import path from "node:path";
import { build } from "esbuild";
import { beforeAll, describe, expect, test } from "vitest";
import { tempDir } from "../../support/tempDir.js";
import { hasTool } from "../../support/tools.js";
import {
  allFeatures,
  copyApplications,
  createArguments,
  lifecycleOutput,
  runEmbedded,
  runQuietly,
} from "../applications/support.js";
import { installed, requireBanner, startServer } from "./installed.js";

const dir = path.join(installed.project, "applications");

beforeAll(() => copyApplications(dir));

describe.each([
  ["node20", []],
  ["node24", []],
  ["bun", ["--no-install"]],
  ["deno", ["run", "--allow-all", "--no-lock", "--node-modules-dir=manual"]],
])("on %s", (runtime, flags) => {
  test.runIf(hasTool(runtime))("a node and a replica have all features", async () => {
    expect(await runEmbedded([runtime, ...flags, "embedded.mjs"], dir)).toEqual(allFeatures);
  });

  test.runIf(hasTool(runtime))("nodes fail over, attach, take over and restart", async () => {
    const command = [runtime, ...flags, "lifecycle.mjs", ...(await createArguments())];
    expect(await runQuietly(command, dir)).toBe(lifecycleOutput);
  });

  test.runIf(hasTool(runtime))(
    "a timeout blames the event loop only if it was blocked",
    async () => {
      // Bun and Deno don't measure the utilization of their event loops.
      expect(await runQuietly([runtime, ...flags, "timeouts.mjs"], dir)).toBe(
        `TIMEOUT ${runtime.startsWith("node")}\nTIMEOUT false\n`,
      );
    },
  );
});

describe.each(["cjs", "esm"] as const)("in an esbuild bundle (%s)", (format) => {
  /** Returns a file outside of the project, where no package can be found. */
  async function bundle(contents: string): Promise<string> {
    const outfile = path.join(tempDir(), format === "cjs" ? "main.cjs" : "main.mjs");
    const stdin = { contents, resolveDir: dir };
    const { warnings } = await build({
      stdin,
      outfile,
      format,
      banner: format === "esm" ? requireBanner : {},
      bundle: true,
      minify: true,
      platform: "node",
    });
    expect(warnings).toEqual([]);
    return outfile;
  }

  test("a node and a replica have all features", async () => {
    const file = await bundle('import "./embedded.mjs";');
    expect(await runEmbedded([process.execPath, file])).toEqual(allFeatures);
  });

  test("the Clerk works, and is traced", async () => {
    const file = await bundle(`
      import { context, ROOT_CONTEXT, trace } from "@opentelemetry/api";
      const parent = trace.setSpanContext(ROOT_CONTEXT, {});
      context.setGlobalContextManager({ active: () => parent, with: (_, task) => task() });
      const startSpan = () => (console.log("span"), trace.wrapSpanContext({}));
      trace.setGlobalTracerProvider({ getTracer: () => ({ startSpan }) });
      import("./client.mjs");`);
    expect(await runQuietly([process.execPath, file, await startServer()])).toContain(
      "span\nhello\n",
    );
  });

  test("mprpc-raft/clerk brings no server", async () => {
    const text = await readFile(await bundle('export { Clerk } from "mprpc-raft/clerk";'));
    expect(text.length).toBeLessThan(600_000);
  });
});

test.runIf(hasTool("bun")).each(["node", "bun"])(
  "bun build --target %s keeps all features",
  async (target) => {
    const out = tempDir();
    const flags = ["--target", target, "--outdir", out, "--entry-naming", "[name].mjs"];
    await runQuietly(["bun", "build", ...flags, "client.mjs", "embedded.mjs"], dir);
    expect(await runQuietly([target, "client.mjs", await startServer()], out)).toBe("hello\n");
    expect(await runEmbedded([target, "embedded.mjs"], out)).toEqual(allFeatures);
  },
);

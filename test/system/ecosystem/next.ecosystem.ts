import { readdirSync } from "node:fs";
import { cp, mkdir, readFile, rm, writeFile } from "node:fs/promises";
import path from "node:path";
import { beforeEach, describe, expect, test } from "vitest";
import { closeLater } from "../../support/cleanup.js";
import { eventually } from "../../support/eventually.js";
import { freePorts } from "../../support/freePorts.js";
import type { Subprocess } from "../../support/subprocess.js";
import { tempDir } from "../../support/tempDir.js";
import { allFeatures, copyApplications, createArguments } from "../applications/support.js";
import { findBlock } from "./containers/images.js";
import { fetchText, runTool, shareProject } from "./project.js";

const dir = shareProject("next@16.5.3", "react@19.3.1", "react-dom@19.3.1");
const next = "node_modules/.bin/next";
const loopback = ["--hostname", "127.0.0.1"];
let dataDir: string;

beforeEach(async () => {
  dataDir = tempDir();
  for (const name of [".next", "next.config.js"])
    await rm(path.join(dir, name), { recursive: true, force: true });
  await copyApplications(dir);
});

function run(args: readonly string[], variables = {}): Subprocess {
  return runTool(dir, args, { DATA_DIR: dataDir, ...variables });
}

async function build(bundler: string): Promise<void> {
  const { code, out, err } = await run([next, "build", bundler]).result();
  expect(code).toBe(0);
  expect(out + err).not.toMatch(/warning/i);
}

/** Starts a server, checks its page and its features, and returns its port. */
async function serve(args: readonly string[]): Promise<number> {
  const [port = 0] = await freePorts(1);
  await run(args, { HOSTNAME: "127.0.0.1", PORT: String(port) }).prints("Ready");
  expect(await fetchText(port, "/")).toContain("Rendered from the store");
  const body = JSON.stringify(await createArguments());
  expect(JSON.parse(await fetchText(port, "/features", { method: "POST", body }))).toEqual(
    allFeatures,
  );
  return port;
}

async function increment(port: number) {
  return JSON.parse(await fetchText(port, "/count")) as { edition: number; count: number };
}

describe.each(["--turbopack", "--webpack"])("Next.js with %s", (bundler) => {
  test("dev keeps counting across hot reloads", async () => {
    const port = await serve([next, "dev", bundler, ...loopback]);
    const file = path.join(dir, "app/store.js");
    const source = await readFile(file, "utf8");
    let count = 0;
    for (const edition of [0, 1, 2, 3]) {
      await writeFile(file, source.replace("edition = 0", `edition = ${edition}`));
      await eventually(`edition ${edition} to be loaded`, async () => {
        const response = await increment(port);
        expect(response.count).toBe(++count);
        return response.edition === edition;
      });
    }
  });

  test("build renders from the store, and two servers share it", async () => {
    await build(bundler);
    for (const count of [1, 2])
      expect(await increment(await serve([next, "start", ...loopback]))).toMatchObject({ count });
  });

  test("the standalone output runs outside of the project", async () => {
    await writeFile(path.join(dir, "next.config.js"), 'export default { output: "standalone" };');
    await build(bundler);
    const out = tempDir();
    await cp(path.join(dir, ".next/standalone"), out, { recursive: true, verbatimSymlinks: true });
    expect(await increment(await serve([path.join(out, "server.js")]))).toMatchObject({ count: 1 });
  });
});

test("the guide's application opens its store only when it serves", async () => {
  // These routes of the sample application open the same store when they are imported.
  for (const route of ["app/count", "app/features"])
    await rm(path.join(dir, route), { recursive: true });
  await mkdir(path.join(dir, "lib"), { recursive: true });
  for (const file of ["lib/store.js", "app/page.jsx", "instrumentation.js"]) {
    await writeFile(path.join(dir, file), findBlock("frameworks.md", `// ${file}`));
    closeLater(() => rm(path.join(dir, file)));
  }
  await build("--turbopack");
  expect(readdirSync(dataDir)).toEqual([]);
  const [port = 0] = await freePorts(1);
  await run([next, "start", ...loopback], { PORT: String(port) }).prints("Ready");
  for (const count of [1, 2]) expect(await fetchText(port, "/")).toContain(`${count} visits`);
});

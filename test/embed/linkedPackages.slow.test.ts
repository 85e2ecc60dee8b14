import { symlinkSync } from "node:fs";
import path from "node:path";
import { expect, test } from "vitest";
import { root } from "../support/processCluster.js";
import { tempDir } from "../support/tempDir.js";
import { runProgram, start } from "./instances.js";

test("require still resolves a linked package, as pnpm installs it, after a process has attached", async () => {
  const [dataDir, link] = [tempDir(), path.join(tempDir(), "link")];
  symlinkSync(root, link);
  await start({ dataDir });
  const { out } = await runProgram(`import { createRequire } from "node:module";
    const { resolve } = createRequire(${JSON.stringify(link)});
    resolve("./link/tsconfig.json");
    await startNode(${JSON.stringify({ dataDir })});
    console.log(resolve("./link/package.json"));`).result();
  expect(out).toBe(`${path.join(root, "package.json")}\n`);
});

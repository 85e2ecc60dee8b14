import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import path from "node:path";
import { afterAll, describe } from "vitest";
import { root } from "../../support/processCluster.js";

describe("docs/guides/testing.md", async () => {
  const page = await readFile(path.join(root, "docs/guides/testing.md"), "utf8");
  // The directory is inside the package so that `mprpc-raft/testing` resolves as it would in a dependent project.
  const dir = await mkdtemp(path.join(root, "build", "guide-"));
  afterAll(() => rm(dir, { recursive: true }));
  for (const { 1: code, index } of page.matchAll(/^```ts\n(.*?)^```$/gms)) {
    const file = path.join(dir, `guide${index}.ts`);
    await writeFile(file, code!);
    await import(file);
  }
});

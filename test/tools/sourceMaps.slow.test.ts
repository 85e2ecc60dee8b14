import { cp, readdir, readFile, symlink } from "node:fs/promises";
import path from "node:path";
import { expect, test } from "vitest";
import { root } from "../support/processCluster.js";
import { execute } from "../support/subprocess.js";
import { tempDir } from "../support/tempDir.js";

/** Returns the files to which the inline source maps of a checkout's bundles refer. */
async function listMappedSources(checkout: string): Promise<string[]> {
  const bundles = path.join(checkout, "dist/cjs");
  const sources: string[] = [];
  for (const name of await readdir(bundles, { recursive: true })) {
    if (!name.endsWith(".js")) continue;
    const file = path.join(bundles, name);
    const base64 = /^\/\/# sourceMappingURL=.*base64,(.*)/m.exec(await readFile(file, "utf8"))?.[1];
    if (base64 === undefined) continue;
    const map = JSON.parse(Buffer.from(base64, "base64").toString()) as { sources: string[] };
    sources.push(...map.sources.map((source) => path.resolve(path.dirname(file), source)));
  }
  return sources;
}

test("SOURCE_MAPS=1 maps the programs to their .ts files, but npm pack builds without maps", async () => {
  const cwd = tempDir();
  const skipped = /^(\.|node_modules$|dist$|build$|data$|docs$)/;
  for (const name of await readdir(root))
    if (!skipped.test(name))
      await cp(path.join(root, name), path.join(cwd, name), { recursive: true });
  await symlink(path.join(root, "node_modules"), path.join(cwd, "node_modules"));
  const options = { cwd, env: { ...process.env, SOURCE_MAPS: "1" } };

  await execute("npm", ["run", "build"], options);
  expect(await listMappedSources(cwd)).toContain(path.join(cwd, "raft/core/leader.ts"));
  await execute("npm", ["pack", "--dry-run", "--silent"], options);
  expect(await listMappedSources(cwd)).toEqual([]);
});

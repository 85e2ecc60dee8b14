import { spawnSync } from "node:child_process";
import { mkdir, utimes, writeFile } from "node:fs/promises";
import path from "node:path";
import { expect, test } from "vitest";
import { tempDir } from "../support/tempDir.js";

const script = new URL("../../tools/build.mjs", import.meta.url).pathname;

test("a build is stale after a source change, but not after npm start or npm pack", async () => {
  const folder = tempDir();
  const write = async (file: string, minutesAgo: number): Promise<void> => {
    const name = path.join(folder, file);
    await mkdir(path.dirname(name), { recursive: true });
    await writeFile(name, "");
    const time = Date.now() / 1000 - 60 * minutesAgo;
    await utimes(name, time, time);
  };
  const isBuilt = (): boolean =>
    spawnSync("node", [script, "is-fresh"], { cwd: folder }).status === 0;
  await write("raft/raft.ts", 3);
  expect(isBuilt()).toBe(false);
  await write("dist/licenses.txt", 2);
  await write("data/node0.log", 0);
  await write("mprpc-raft-0.1.0.tgz", 0);
  expect(isBuilt()).toBe(true);
  await write("raft/raft.ts", 1);
  expect(isBuilt()).toBe(false);
});

import {
  existsSync,
  mkdirSync,
  readdirSync,
  renameSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import path from "node:path";
import { expect, test } from "vitest";
import { command as server } from "../../cli/server/serverCommand.js";
import { startNodes } from "../support/fixtures.js";
import { mprpcScript } from "../support/processCluster.js";
import { execute, Subprocess } from "../support/subprocess.js";
import { tempDir } from "../support/tempDir.js";
import { runInTerminal } from "../support/terminal.js";
import { start } from "./instances.js";

test.each([".next", ".nuxt", ".output", ".svelte-kit"])("nothing is stored in %s", async (name) => {
  const [output, link] = [path.join(tempDir(), name), path.join(tempDir(), "link")];
  mkdirSync(output);
  symlinkSync(output, link);
  for (const directory of [output, path.join(output, "a/b"), path.join(link, "a/b")]) {
    const problem = `inside ${name}, which the next build deletes`;
    await expect(start({ dataDir: directory })).rejects.toThrow(problem);
    const settings = { backupDir: directory };
    await expect(start({ dataDir: tempDir(), settings })).rejects.toThrow(problem);
  }
  expect(readdirSync(output)).toEqual([]);
  symlinkSync(tempDir(), path.join(output, "data"));
  await expect(start({ dataDir: path.join(output, "data") })).rejects.toThrow(`inside ${name}`);
});

test("git and nodemon see nothing in a data directory", async () => {
  const cwd = tempDir();
  const dataDir = path.join(cwd, ".next-data");
  await execute("git", ["init"], { cwd });
  await (await start({ dataDir })).clerk.put("a", "1");
  expect((await execute("git", ["status", "--porcelain"], { cwd })).stdout).toBe("");
  expect(readdirSync(dataDir, { recursive: true }).join()).not.toContain(".js");
});

test.each([".gitkeep", ".DS_Store"])("a directory with %s is hidden from git", async (name) => {
  const dataDir = tempDir();
  writeFileSync(path.join(dataDir, name), "");
  await start({ dataDir });
  expect(existsSync(path.join(dataDir, ".gitignore"))).toBe(true);
});

test("a directory with the application's own files is not hidden from git", async () => {
  const dataDir = tempDir();
  writeFileSync(path.join(dataDir, "seed.csv"), "");
  await start({ dataDir });
  expect(existsSync(path.join(dataDir, ".gitignore"))).toBe(false);
});

test("the launcher leaves an application's store alone", async () => {
  const project = tempDir();
  const dataDir = path.join(project, "data");
  await (await start({ dataDir })).close();
  const before = readdirSync(project, { recursive: true });
  for (const args of [
    ["-n", "3", "-f", path.join(project, "nodes.conf")],
    ["-f", "nodes.conf"],
  ]) {
    const { err } = await runInTerminal(server, [...args, "--data-dir", dataDir]);
    expect(err).toContain("choose another directory");
  }
  expect(readdirSync(project, { recursive: true })).toEqual(before);
});

test.each(["node0", "copy"])("a node's own directory %s is not a dataDir", async (name) => {
  const parent = tempDir();
  const node = await start({ dataDir: parent });
  await node.clerk.put("a", "1");
  await node.close();
  const dataDir = path.join(parent, name);
  renameSync(path.join(parent, "node0"), dataDir);
  const advice = name === "node0" ? `use its parent, ${parent}` : "move them into a subdirectory";

  await expect(start({ dataDir })).rejects.toThrow(advice);
  const newConfig = path.join(tempDir(), "nodes.conf");
  for (const args of [
    ["-f", "nodes.conf", "-i", "0"],
    ["-f", "nodes.conf"],
    ["-f", newConfig, "-n", "1"],
  ]) {
    const child = new Subprocess([mprpcScript, "server", ...args, "--data-dir", `${dataDir}/`]);
    const { code, err } = await child.result();
    expect(err).toContain(advice);
    expect(code).toBe(1);
  }
  expect(existsSync(newConfig)).toBe(false);
  expect(readdirSync(dataDir)).not.toContain("node0");

  renameSync(dataDir, path.join(parent, "node0"));
  expect(await (await start({ dataDir: parent })).clerk.get("a")).toBe("1");
});

test("a KvNode in the application's thread rejects its own directory too", async () => {
  const cluster = await startNodes(1);
  await cluster.stop(0);
  const started = cluster.startIn(path.join(cluster.dataDir, "node0"), 0);
  await expect(started).rejects.toThrow("use its parent");
});

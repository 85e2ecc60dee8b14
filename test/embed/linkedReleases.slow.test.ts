/** Each release of an application links `data` to a shared directory. */

import { existsSync, readdirSync, rmSync, symlinkSync } from "node:fs";
import path from "node:path";
import { expect, test } from "vitest";
import { command as kv } from "../../cli/kv.js";
import { command as restore } from "../../cli/restore.js";
import { command as server } from "../../cli/server/serverCommand.js";
import { eventually } from "../support/eventually.js";
import { root } from "../support/processCluster.js";
import { Subprocess } from "../support/subprocess.js";
import { tempDir } from "../support/tempDir.js";
import { runInTerminal } from "../support/terminal.js";
import { start, startProcess } from "./instances.js";

function linkTo(target: string): string {
  const link = path.join(tempDir(), "data");
  symlinkSync(target, link);
  return link;
}

test.each([".", "new/store"])("a store at %s outlasts the links to it", async (name) => {
  const shared = tempDir();
  const [pruned, repointed, other] = [linkTo(shared), linkTo(shared), tempDir()];
  const owner = await startProcess({ dataDir: path.join(pruned, name) });
  const { clerk } = await start({
    dataDir: path.join(repointed, name),
    settings: { backupDir: path.join(repointed, "backups") },
  });
  rmSync(pruned);
  rmSync(repointed);
  symlinkSync(other, repointed);
  expect(await clerk.add("n", 1)).toBe(1);
  owner.child.kill("SIGKILL");
  await owner.exitCode;
  expect(await clerk.add("n", 1)).toBe(2);
  await eventually("a backup", async () => existsSync(path.join(shared, "backups")));
  expect(readdirSync(other)).toEqual([]);
});

test("a server outlasts the link to its data", async () => {
  const [link, config] = [linkTo(tempDir()), path.join(tempDir(), "nodes.conf")];
  const main = path.join(root, "dist/kvserver/main.js");
  await new Subprocess([main, "-n", "1", "-f", config, "--data-dir", link]).prints("Ready");
  rmSync(link);
  expect(await runInTerminal(kv, ["put", "x", "1", "-f", config])).toMatchObject({ code: 0 });
});

test.each([".", "store"])("a dangling link before %s is an error", async (name) => {
  const target = path.join(tempDir(), "volume");
  const dataDir = path.join(linkTo(target), name);
  const problem = `link to ${target} is dangling`;
  await expect(start({ dataDir })).rejects.toThrow(problem);
  for (const { err } of [
    await runInTerminal(server, ["-f", "nodes.conf", "--data-dir", dataDir]),
    await runInTerminal(restore, ["backup", "--peers", "none", "--data-dir", dataDir]),
  ])
    expect(err).toContain(problem);
  expect(existsSync(target)).toBe(false);
});

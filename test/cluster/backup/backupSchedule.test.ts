import { readdir, writeFile } from "node:fs/promises";
import path from "node:path";
import { expect, test, vi } from "vitest";
import { formatFileTimestamp } from "../../../lib/files/fileTimestamp.js";
import { silentLogger, type Logger } from "../../../lib/logger.js";
import { eventually } from "../../support/eventually.js";
import { startNodes } from "../../support/fixtures.js";
import { tempDir } from "../../support/tempDir.js";

const ofPeer = (tag: string) => `node1-20250101T000000Z-${tag}.backup`;

/** Restarts a new store with `maxBackups=1` beside the files that `getNames` returns, and waits for a backup. */
async function backUpBeside(getNames: (tag: string) => string[]) {
  const [dataDir, backupDir] = [tempDir(), tempDir()];
  const first = await startNodes(1, {}, { dataDir });
  await first.clerk().put("a", "1");
  const tag = first.node(0).raft.members.clusterId!.slice(-8);
  await first.stopAll();
  for (const name of getNames(tag)) await writeFile(path.join(backupDir, name), "old");
  const log = { ...silentLogger, warn: vi.fn<Logger["warn"]>() };
  const cluster = await startNodes(1, { backupDir, maxBackups: 1 }, { dataDir, log });
  const { maintenance } = cluster.node(0).server;
  await eventually("a backup", async () => maintenance.lastBackupMs > 0);
  // Stopping waits for the pruning.
  await cluster.stopAll();
  const created = expect.stringMatching(new RegExp(`^node0-20\\d{6}T\\d{6}Z-${tag}\\.backup$`));
  return { names: await readdir(backupDir), created, tag, warnings: log.warn.mock.calls };
}

test("a backup created while the clock was years ahead is replaced by the next one", async () => {
  const { names, created } = await backUpBeside((tag) => [`node0-20990101T000000Z-${tag}.backup`]);
  expect(names).toEqual([created]);
});

test("a recent backup of another cluster does not delay the first one", async () => {
  const recent = `node0-${formatFileTimestamp()}-0123abcd.backup`;
  const { names, created } = await backUpBeside(() => [recent]);
  expect(names.filter((name) => name !== recent)).toEqual([created]);
});

test("the backups of other clusters and of 0.1.0 are kept and reported", async () => {
  const others = ["node0-20250101T000000Z-0123abcd.backup", "node0-20250102T000000Z.backup"];
  const { names, created, tag, warnings } = await backUpBeside((own) => [
    ...others,
    ofPeer(own),
    `node0-20250103T000000Z-${own}.backup`,
  ]);
  const kept = [...others, ofPeer(tag)];
  expect(names).toEqual(expect.arrayContaining(kept));
  expect(names.filter((name) => !kept.includes(name))).toEqual([created]);
  expect(names).not.toContain(`node0-20250103T000000Z-${tag}.backup`);
  expect(warnings.filter(([, text]) => text.includes("backupDir"))).toEqual([
    [expect.objectContaining({ count: 2, newest: others[1] }), expect.any(String)],
  ]);
});

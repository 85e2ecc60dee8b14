import { readdir, rm, writeFile } from "node:fs/promises";
import path from "node:path";
import { expect, test } from "vitest";
import { BackupSchedule } from "../../../cluster/backup/backupSchedule.js";
import { kvFormat } from "../../../kvserver/backup/kvFormat.js";
import { silentLogger } from "../../../lib/logger.js";
import { TestServer } from "../../kvserver/testServer.js";
import { open } from "../../raft/persister/support.js";
import { eventually } from "../../support/eventually.js";
import { MemoryDisk } from "../../support/memoryDisk.js";
import { tempDir } from "../../support/tempDir.js";

test("a backup created while the clock was years ahead is replaced by the next one", async () => {
  const backupDir = tempDir();
  const ofFuture = "node0-20990101T000000Z.backup";
  await writeFile(path.join(backupDir, ofFuture), "old");
  const persister = await open(new MemoryDisk());
  const server = new TestServer(persister);
  await server.waitForLeadership();
  const schedule = new BackupSchedule({
    options: { backupDir, maxBackups: 1 },
    format: kvFormat,
    raft: server.raft,
    persister,
    maintenance: server.kvServer.maintenance,
    log: silentLogger,
  });
  const names = await eventually("the next backup", async () => {
    const found = await readdir(backupDir);
    return !found.includes(ofFuture) && found;
  });
  await schedule.stop();
  await server.stop();
  await rm(backupDir, { recursive: true });
  expect(names).toEqual([expect.stringMatching(/^node0-20\d{6}T\d{6}Z\.backup$/)]);
});

import { expect, test } from "vitest";
import type { CommitHint } from "../../../raft/core/types.js";
import { syncMarkMs } from "../../../raft/persister/log/groupCommit.js";
import { MemoryDisk } from "../../support/memoryDisk.js";
import { big, entries, open, save, segmentPaths } from "./support.js";

const hint = { index: 2, term: 1 };

/** Opens a log of three entries, with a clock that `elapse` advances to the next sync mark. */
async function openLog() {
  const disk = new MemoryDisk();
  let nowMs = 0;
  const persister = await open(disk, { now: () => nowMs });
  await save(persister, { entries: entries(1, 3) });
  return { disk, persister, elapse: () => void (nowMs += syncMarkMs) };
}

/** @param keepsUnsynced true if only the process crashes, and false for a power failure. */
async function crash(disk: MemoryDisk, keepsUnsynced: boolean): Promise<CommitHint | undefined> {
  disk.crash(() => keepsUnsynced);
  return (await open(disk)).recovered.commitHint;
}

test("an idle log writes the hint without an fsync", async () => {
  const { disk, persister, elapse } = await openLog();
  const { logSyncs } = persister;
  persister.saveCommitHint(hint);
  elapse();
  persister.saveCommitHint(hint);
  expect(persister.logSyncs).toBe(logSyncs);
  expect(await crash(disk, true)).toEqual(hint);
});

test("the hint is written at most once per sync mark interval", async () => {
  const { disk, persister, elapse } = await openLog();
  elapse();
  persister.saveCommitHint(hint);
  persister.saveCommitHint({ index: 3, term: 1 });
  expect(await crash(disk, true)).toEqual(hint);
});

test("a busy log writes the hint with its sync mark, and keeps it across segments", async () => {
  const { disk, persister, elapse } = await openLog();
  const saved = save(persister, { entries: [big(4)] });
  elapse();
  persister.saveCommitHint(hint);
  await saved;
  for (let index = 5; index < 12; index++) await save(persister, { entries: [big(index)] });
  expect(segmentPaths(disk).length).toBeGreaterThan(2);
  expect(await crash(disk, false)).toEqual(hint);
});

test("closing persists the latest hint, and reopening the log preserves it", async () => {
  const { disk, persister } = await openLog();
  persister.saveCommitHint(hint);
  await persister.close();
  await (await open(disk)).close();
  expect(await crash(disk, false)).toEqual(hint);
});

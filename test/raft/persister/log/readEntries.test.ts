/** Entries that are not kept in memory are read from the WAL. */

import { expect, test } from "vitest";
import type { StorageFs } from "../../../../lib/files/storageFs.js";
import type { LogEntry } from "../../../../raft/core/types.js";
import { MemoryDisk } from "../../../support/memoryDisk.js";
import {
  big,
  entries,
  entry,
  flip,
  open,
  outline,
  readEntries,
  readLog,
  readRecords,
  save,
  segmentPath,
  writeSnapshot,
} from "../support.js";

const range = (from: number, to: number, term = 1): LogEntry[] =>
  entries(from, to).map(({ index }) => big(index, term));

test("reads skip overwritten entries and other records, before and after a restart", async () => {
  const disk = new MemoryDisk();
  const persister = await open(disk);
  const typed = { ...entry(8, 2), type: 1 };
  await save(persister, { entries: range(1, 9) });
  await save(persister, { entries: [entry(6, 2), entry(7, 2), typed] });
  await save(persister, { hardState: { term: 3, votedFor: 0 }, entries: range(9, 14, 3) });
  const log = [...range(1, 5), entry(6, 2), entry(7, 2), typed, ...range(9, 14, 3)];
  for (let from = 1; from <= 14; from++)
    expect(outline(await readEntries(persister, from, 14))).toBe(outline(log.slice(from - 1)));
  expect(await readEntries(persister, 5, 7)).toEqual(log.slice(4, 7));
  await persister.close();

  const again = await open(disk, { maxRecoveredBytes: 0 });
  const terms = [1, 6, 9].map((index, at) => ({ index, term: at + 1 }));
  expect(again.recovered.entries).toEqual([]);
  expect(again.recovered.evicted).toEqual({ terms, typed: [typed], lastIndex: 14 });
  expect(await readLog(again)).toEqual(log);
});

test("a read stops near its size limit", async () => {
  const persister = await open(new MemoryDisk(), { segmentBytes: 2 << 20 });
  for (let index = 1; index <= 15; index++)
    await save(persister, { entries: [entry(index, 1, new Uint8Array(100_000))] });
  expect(outline(await persister.readEntries(2, 15, 1))).toBe("2@1 3@1");
  expect(await persister.readEntries(2, 15, 700_000)).toHaveLength(5);
});

test("a record can be read after its first entries were compacted while it was being written", async () => {
  let write: (() => void) | undefined;
  let isStalled = false;
  const schedule = (task: () => void): void =>
    void (isStalled ? (write = task) : setImmediate(task));
  const persister = await open(new MemoryDisk(), { schedule });
  isStalled = true;
  void save(persister, { entries: entries(1, 3) });
  await writeSnapshot(persister, { index: 3, term: 1 });
  await persister.compact({ index: 3, term: 1 }, 3);
  const saved = save(persister, { entries: entries(4, 5) });
  write!();
  await saved;
  expect(await readEntries(persister, 4, 5)).toEqual(entries(4, 5));
});

test("a read that loses the race with compaction returns nothing, and is not a failure", async () => {
  const mounted = new MemoryDisk().mount();
  let beforeOpen: (() => Promise<void>) | null = null;
  const fs = Object.create(mounted) as StorageFs;
  for (const name of [
    "makeDirectory",
    "lock",
    "list",
    "rename",
    "unlink",
    "syncDirectory",
    "freeBytes",
  ] as const)
    Object.assign(fs, { [name]: mounted[name].bind(mounted) });
  fs.open = async (path, mode) => {
    if (mode === "read") await beforeOpen?.();
    return mounted.open(path, mode);
  };
  const persister = await open(new MemoryDisk(), { fs });
  await save(persister, { entries: range(1, 12) });
  await writeSnapshot(persister, { index: 10, term: 1 });
  beforeOpen = () => persister.compact({ index: 10, term: 1 }, 10);
  expect(await persister.readEntries(1, 12, Infinity)).toEqual([]);
  expect(outline(await readEntries(persister, 11, 12))).toBe("11@1 12@1");
});

test("a corrupt record stops the persister, and is reported with its location", async () => {
  const disk = new MemoryDisk();
  const persister = await open(disk);
  const failures: Error[] = [];
  persister.onFailure = (error) => failures.push(error);
  for (const one of range(1, 9)) await save(persister, { entries: [one] });
  const { offset, payloadEnd } = readRecords(disk, 1)[2]!;
  const bytes = disk.contents(segmentPath(1)).slice();
  flip(bytes, payloadEnd - 1);
  await (await disk.mount().open(segmentPath(1), "update")).write(bytes, 0);
  const error = { code: "CORRUPT", file: segmentPath(1), offset };
  await expect(persister.readEntries(1, 9, Infinity)).rejects.toMatchObject(error);
  expect(failures).toMatchObject([error]);
  expect(() => persister.save({ hardState: null, entries: [big(10)] }, () => {})).toThrow(
    "corrupt",
  );
});

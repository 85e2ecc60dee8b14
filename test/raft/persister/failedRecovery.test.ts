/** A recovery that fails midway must not affect the next one. */

import { expect, test } from "vitest";
import { MemoryDisk, type DiskOpName } from "../../support/memoryDisk.js";
import {
  entries,
  entry,
  open,
  outline,
  readRecords,
  getOpenError,
  save,
  segmentPath,
} from "./support.js";

const path = segmentPath(1);
const hardState = { term: 4, votedFor: 1 };

/** The last batch is torn: its first record is lost, and a valid one follows. */
async function tornWithWholeRecord(): Promise<MemoryDisk> {
  const disk = new MemoryDisk();
  const persister = await open(disk);
  await save(persister, { hardState: { term: 1, votedFor: 0 }, entries: entries(1, 3) });
  const { end } = readRecords(disk, 1).at(-1)!;
  await save(persister, { hardState: { term: 3, votedFor: 2 }, entries: [entry(4, 3)] });
  disk.kill();
  disk.edit(path, (bytes) => bytes.fill(0, end, end + 8));
  return disk;
}

function fail(disk: MemoryDisk, at: DiskOpName, isMeant: (path: string) => boolean): void {
  disk.fault = (operation, on) => (operation === at && isMeant(on) ? "EIO" : null);
}

test.each([
  ["write", (on: string) => /\.log(\.tmp)?$/.test(on)],
  ["sync", (on: string) => /\.log(\.tmp)?$/.test(on)],
  ["write", (on: string) => on.endsWith(".broken")],
  ["sync", (on: string) => on.endsWith(".broken")],
  ["rename", () => true],
  ["syncDirectory", () => true],
] as const)(
  "a torn write does not reappear after a failed %s during its truncation",
  async (at, isMeant) => {
    const disk = await tornWithWholeRecord();
    fail(disk, at, isMeant);
    expect(await getOpenError(disk)).toMatchObject({ code: "IO" });
    disk.fault = () => null;
    disk.kill();
    const persister = await open(disk);
    expect(outline(persister.recovered.entries)).toBe("1@1 2@1 3@1");
    // This record has the same length as the lost one, so the log now ends exactly where the leftover record starts.
    await save(persister, { hardState });
    disk.crash(() => false);
    const again = await open(disk);
    expect(again.recovered.hardState).toEqual(hardState);
    expect(outline(again.recovered.entries)).toBe("1@1 2@1 3@1");
  },
);

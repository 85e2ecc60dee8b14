/** Recovery after crashes and corruption. */

import { describe, expect, test, vi } from "vitest";
import { putU32 } from "../../../lib/bytes.js";
import { crc32 } from "../../../lib/crc32.js";
import { fileFormat } from "../../../lib/files/fileFormat.js";
import type { LogEntry } from "../../../raft/core/types.js";
import type { StorageLog } from "../../../raft/persister/log/logRecovery.js";
import {
  segmentHeaderBytes,
  segmentIdentity,
  segmentMarkAt,
} from "../../../raft/persister/log/segment.js";
import type { WalPersister } from "../../../raft/persister/walPersister.js";
import { MemoryDisk } from "../../support/memoryDisk.js";
import {
  big,
  directory,
  entries,
  entry,
  flip,
  getOpenError,
  open,
  outline,
  readRecords,
  sameBytes,
  save,
  segmentBytes,
  segmentPath,
  segmentPaths,
  writeSnapshot,
} from "./support.js";

/** Three acknowledged batches; the last one has three records. */
async function threeBatches(): Promise<{ disk: MemoryDisk; lastAt: number; end: number }> {
  const { disk, persister } = await openEmpty();
  await save(persister, { hardState: { term: 1, votedFor: 0 }, entries: entries(1, 3) });
  await save(persister, { entries: entries(4, 5) });
  const lastAt = readRecords(disk, 1).at(-1)!.end;
  await save(persister, {
    hardState: { term: 3, votedFor: 2 },
    entries: [entry(6, 2), ...entries(7, 8, 3)],
  });
  disk.kill();
  return { disk, lastAt, end: readRecords(disk, 1).at(-1)!.end };
}

async function openEmpty() {
  const disk = new MemoryDisk();
  return { disk, persister: await open(disk) };
}

const path = segmentPath(1);

/** Opens the directory twice, with a save in between; describes the recovered and expected log. */
async function recoverAndGoOn(disk: MemoryDisk): Promise<{ found: string; expected: string }> {
  const whole = readRecords(disk, 1).length;
  const persister = await open(disk);
  const { hardState, entries: found } = persister.recovered;
  await save(persister, { entries: [entry(found.length + 1, 9)] });
  await persister.close();
  const again = await open(disk);
  const after = outline(again.recovered.entries);
  await again.close();
  // The first two batches have 4 records: start, hard state, entries, entries.
  const kept = ["1@1 2@1 3@1 4@1 5@1", "6@2", "7@3 8@3"].slice(0, Math.max(1, whole - 4));
  const term = whole > 4 ? 3 : 1;
  return {
    found: `term ${hardState.term}: ${after}`,
    expected: `term ${term}: ${kept.join(" ")} ${found.length + 1}@9`,
  };
}

describe("a torn last write", () => {
  test("is not assumed when the file is shorter than its preallocated size", async () => {
    const { disk, end } = await threeBatches();
    const whole = disk.contents(path);
    for (const length of [whole.length - 1, end, end - 1, 200, 100, 10]) {
      disk.replace(path, whole.subarray(0, length));
      expect(await getOpenError(disk)).toMatchObject({ code: "CORRUPT", file: path });
    }
  });

  test("is truncated at any file length, if a large entry had extended the file", async () => {
    const { disk, persister } = await openEmpty();
    await save(persister, { entries: [entry(1)] });
    await save(persister, { entries: [entry(2, 1, new Uint8Array(9000).fill(1))] });
    disk.kill();
    const long = segmentPath(2);
    const whole = disk.contents(long);
    for (let length = segmentBytes; length < whole.length; length += 97) {
      disk.replace(long, whole.subarray(0, length));
      const again = await open(disk);
      expect(outline(again.recovered.entries)).toBe("1@1");
      await again.close();
      disk.kill();
    }
  });

  test("is truncated when the rest of the last batch reads as zeros", async () => {
    const { disk, lastAt, end } = await threeBatches();
    const whole = disk.contents(path);
    for (let length = lastAt; length < end; length++) {
      const torn = whole.slice();
      torn.fill(0, length, end);
      // The batch itself may end with zeros.
      if (Buffer.compare(torn, whole) === 0) continue;
      disk.replace(path, torn);
      const { found, expected } = await recoverAndGoOn(disk);
      expect(found, `cut at ${length}`).toBe(expected);
      disk.kill();
    }
  });

  test("is truncated when the disk kept only the later part of the last batch", async () => {
    const { disk, lastAt } = await threeBatches();
    disk.edit(path, (bytes) => bytes.fill(0, lastAt, lastAt + 8));
    const log = vi.fn<StorageLog>();
    const persister = await open(disk, { log });
    expect(outline(persister.recovered.entries)).toBe("1@1 2@1 3@1 4@1 5@1");
    expect(persister.recovered.hardState.term).toBe(1);
    expect(log).toHaveBeenCalledOnce();
    // The new record has the same length as the lost one. The leftover records after it must not reappear.
    await save(persister, { hardState: { term: 4, votedFor: 1 } });
    disk.kill();
    const again = await open(disk);
    expect(again.recovered.hardState).toEqual({ term: 4, votedFor: 1 });
    expect(outline(again.recovered.entries)).toBe("1@1 2@1 3@1 4@1 5@1");
  });

  test("is ignored when it is a stale record from elsewhere in the segment", async () => {
    const { disk, end } = await threeBatches();
    const older = readRecords(disk, 1).at(1)!;
    disk.edit(path, (bytes) => bytes.copyWithin(end, older.offset, older.end));
    const { recovered } = await open(disk);
    expect(recovered.hardState).toEqual({ term: 3, votedFor: 2 });
    expect(outline(recovered.entries)).toBe("1@1 2@1 3@1 4@1 5@1 6@2 7@3 8@3");
  });

  test("is copied to another file, and reported", async () => {
    const { disk, lastAt, end } = await threeBatches();
    const torn = disk.contents(path);
    torn.fill(0, end - 8);
    disk.replace(path, torn);
    const log = vi.fn<StorageLog>();
    await (await open(disk, { log })).close();
    const cutAt = readRecords(disk, 1).at(5)!.end;
    expect(cutAt).toBeGreaterThan(lastAt);
    const { length } = disk.contents(`${path}.broken`);
    expect(disk.contents(`${path}.broken`)).toEqual(torn.subarray(cutAt, cutAt + length));
    expect(torn.subarray(cutAt + length).every((byte) => byte === 0)).toBe(true);
    expect(log).toHaveBeenCalledWith("truncated a torn write at the end of the WAL", {
      file: path,
      offset: cutAt,
      bytes: length,
      quarantinePath: `${path}.broken`,
    });
    expect(disk.contents(path)).toHaveLength(segmentBytes);
  });

  test("is saved alongside earlier copies, up to nine in total", async () => {
    const { disk } = await threeBatches();
    const kept: string[] = [];
    const log: StorageLog = (_message, fields) => kept.push(String(fields["quarantinePath"]));
    for (let time = 1; time <= 10; time++) {
      const { end } = readRecords(disk, 1).at(-1)!;
      disk.edit(path, (bytes) => bytes.fill(time, end, end + time));
      await (await open(disk, { log })).close();
    }
    const numbered = Array.from({ length: 8 }, (_, i) => `${path}.broken-${i + 2}`);
    expect(kept).toEqual([`${path}.broken`, ...numbered, `${path}.broken-9`]);
    expect([...disk.contents(`${path}.broken`)]).toEqual([1]);
    expect([...disk.contents(`${path}.broken-2`)]).toEqual([2, 2]);
    expect(disk.contents(`${path}.broken-9`)).toEqual(new Uint8Array(10).fill(10));
  });

  test("is not reported after a clean shutdown, or after a kill between two writes", async () => {
    const { disk } = await threeBatches();
    const log = vi.fn<StorageLog>();
    await (await open(disk, { log })).close();
    await (await open(disk, { log })).close();
    expect(log).not.toHaveBeenCalled();
    expect(disk.paths().filter((name) => name.endsWith(".broken"))).toEqual([]);
  });

  test("can be the first write to a new segment", async () => {
    const { disk, persister } = await openEmpty();
    await save(persister, { entries: [big(1), big(2), big(3)] });
    await save(persister, { entries: [big(4)] });
    disk.kill();
    expect(readRecords(disk, 2)).toHaveLength(2);
    disk.edit(segmentPath(2), (bytes) => bytes.fill(0, segmentHeaderBytes, 512));
    const again = await open(disk);
    expect(outline(again.recovered.entries)).toBe("1@1 2@1 3@1");
    await save(again, { entries: [big(4, 2)] });
    await again.close();
    expect(outline((await open(disk)).recovered.entries)).toBe("1@1 2@1 3@1 4@2");
  });
});

describe("corruption", () => {
  test("of any bit before the last batch is rejected, with the file and the record offset", async () => {
    const { disk, lastAt } = await threeBatches();
    const whole = disk.contents(path);
    const records = readRecords(disk, 1);
    for (let at = segmentHeaderBytes; at < lastAt; at++) {
      const bad = whole.slice();
      flip(bad, at, 1 << (at % 8));
      disk.replace(path, bad);
      const error = await getOpenError(disk);
      expect(error).toMatchObject({ code: "CORRUPT", file: path });
      expect(error.offset).toBe(records.find(({ end }) => at < end)!.offset);
      expect(error.message).toContain(`${path} at byte ${error.offset}`);
      expect(error.message).toContain("start the node with --rebuild");
      expect(sameBytes(disk.contents(path), bad)).toBe(true);
    }
  });

  test("of the last batch is rejected after a clean shutdown", async () => {
    const { disk, persister } = await openEmpty();
    await save(persister, { entries: entries(1, 3) });
    await persister.close();
    const at = readRecords(disk, 1).at(1)!.payloadStart;
    disk.edit(path, (bytes) => flip(bytes, at));
    expect(await getOpenError(disk)).toMatchObject({ code: "CORRUPT", file: path });
  });

  test("of the last batch is rejected when the segment's mark is past it", async () => {
    const disk = new MemoryDisk();
    let now = 0;
    const persister = await open(disk, { now: () => now });
    await save(persister, { entries: entries(1, 3) });
    now += 1000;
    await save(persister, { entries: entries(4, 5) });
    disk.kill();
    const { offset } = readRecords(disk, 1).at(-1)!;
    disk.edit(path, (bytes) => bytes.fill(0, offset));
    expect(await getOpenError(disk)).toMatchObject({ code: "CORRUPT", file: path, offset });
    // A torn mark is ignored.
    disk.edit(path, (bytes) => flip(bytes, segmentMarkAt));
    expect(outline((await open(disk)).recovered.entries)).toBe("1@1 2@1 3@1");
  });

  test("of the last batch of a segment is rejected when the log continues in the next", async () => {
    const { disk, persister } = await openEmpty();
    for (let i = 1; i <= 8; i++) await save(persister, { entries: [big(i)] });
    disk.kill();
    const first = readRecords(disk, 1);
    for (const { payloadStart, offset } of first.slice(-2)) {
      disk.edit(path, (bytes) => flip(bytes, payloadStart - 1));
      expect(await getOpenError(disk)).toMatchObject({ code: "CORRUPT", file: path, offset });
      disk.edit(path, (bytes) => flip(bytes, payloadStart - 1));
    }
    expect((await open(disk)).recovered.entries).toHaveLength(8);
  });

  test("of any bit of a segment header is rejected", async () => {
    const { disk } = await threeBatches();
    for (let at = 0; at < 64; at++) {
      disk.edit(path, (bytes) => flip(bytes, at, 1 << (at % 8)));
      expect(await getOpenError(disk)).toMatchObject({ code: "CORRUPT", file: path, offset: 0 });
      disk.edit(path, (bytes) => flip(bytes, at, 1 << (at % 8)));
    }
  });

  test("of the identity file is rejected", async () => {
    const { disk } = await threeBatches();
    const file = `${directory}/identity`;
    for (const at of [0, 8, 12, 20, 32, 63]) {
      disk.edit(file, (bytes) => flip(bytes, at));
      expect(await getOpenError(disk)).toMatchObject({ code: "CORRUPT", file });
      disk.edit(file, (bytes) => flip(bytes, at));
    }
    disk.remove(file);
    expect(await getOpenError(disk)).toMatchObject({ code: "MISSING", file });
  });
});

/** Several segments, none of them compacted. */
async function manySegments(): Promise<MemoryDisk> {
  const { disk, persister } = await openEmpty();
  for (let i = 1; i <= 14; i++) await save(persister, { entries: [big(i)] });
  disk.kill();
  expect(segmentPaths(disk).length).toBeGreaterThanOrEqual(5);
  return disk;
}

describe("missing and wrong files", () => {
  test("rejects a missing segment: the first, a middle one, the last, or all", async () => {
    const used = 5;
    for (let sequence = 1; sequence <= used; sequence++) {
      const disk = await manySegments();
      disk.remove(segmentPath(sequence));
      expect(await getOpenError(disk), `without segment ${sequence}`).toMatchObject({
        code: "MISSING",
      });
    }
    const disk = await manySegments();
    for (const name of segmentPaths(disk)) disk.remove(name);
    expect(await getOpenError(disk)).toMatchObject({ code: "MISSING", file: segmentPath(1) });
  });

  test("rejects a segment from another directory, and a renamed segment", async () => {
    const disk = await manySegments();
    const other = await manySegments();
    disk.replace(segmentPath(2), other.contents(segmentPath(2)));
    expect(await getOpenError(disk)).toMatchObject({ code: "FOREIGN", file: segmentPath(2) });
    disk.replace(segmentPath(2), disk.contents(segmentPath(3)));
    expect(await getOpenError(disk)).toMatchObject({ code: "FOREIGN", file: segmentPath(2) });
  });

  test("a misdirected block from another segment is reported as corruption", async () => {
    const disk = await manySegments();
    const bad = disk.contents(segmentPath(2));
    const { offset, end } = readRecords(disk, 3).at(1)!;
    bad.set(disk.contents(segmentPath(3)).subarray(offset, end), offset);
    disk.replace(segmentPath(2), bad);
    expect(await getOpenError(disk)).toMatchObject({ code: "CORRUPT", offset });
  });

  test.each([
    [fileFormat - 1, "a pre-release build"],
    [fileFormat + 1, "a newer release"],
  ])("format %i, of %s, is rejected and not reported as corruption", async (format, writer) => {
    const disk = await manySegments();
    const persister = await open(disk);
    await writeSnapshot(persister, { index: 9, term: 1 });
    disk.kill();
    for (const file of [segmentPath(1), `${directory}/identity`, `${directory}/snapshot-1-9`]) {
      const whole = disk.contents(file);
      const newer = whole.slice();
      putU32(newer, 8, format);
      // Another format may have another checksum algorithm.
      putU32(newer, 60, crc32(newer, 0, 60, 1));
      disk.replace(file, newer);
      const error = await getOpenError(disk);
      expect(error).toMatchObject({ code: "UNSUPPORTED_FORMAT", file });
      expect(error.message).toContain(`was written by ${writer}`);
      disk.replace(file, whole);
    }
  });

  test("an unknown record type with a valid checksum is reported as a newer format", async () => {
    const disk = await manySegments();
    const newer = disk.contents(segmentPath(2));
    const { offset, end } = readRecords(disk, 2).at(1)!;
    newer[offset + 20] = 8;
    disk.replace(segmentPath(2), newer);
    expect(await getOpenError(disk)).toMatchObject({ code: "CORRUPT", offset });
    const { seed } = segmentIdentity(newer.subarray(16, 32), 2);
    putU32(newer, offset + 4, crc32(newer, offset + 8, end, seed));
    disk.replace(segmentPath(2), newer);
    const error = await getOpenError(disk);
    expect(error).toMatchObject({ code: "UNSUPPORTED_FORMAT", file: segmentPath(2), offset });
    expect(error.message).toContain("record type 8");
  });
});

describe("snapshot and log", () => {
  test("a log that ends before the snapshot is discarded, and a new one starts after it", async () => {
    const { disk, persister } = await openEmpty();
    await save(persister, { hardState: { term: 4, votedFor: 0 }, entries: entries(1, 5) });
    await writeSnapshot(persister, { index: 9, term: 3 }, undefined, "received");
    disk.kill();
    const again = await open(disk);
    expect(again.recovered).toEqual({
      hardState: { term: 4, votedFor: 0 },
      snapshot: { index: 9, term: 3 },
      entries: [],
    });
    await save(again, { entries: [entry(10, 4)] });
    disk.kill();
    expect((await open(disk)).recovered.entries).toEqual([entry(10, 4)]);
  });

  test("a log with a different term at the snapshot's index is discarded", async () => {
    const { disk, persister } = await openEmpty();
    await save(persister, { entries: entries(1, 20) });
    await writeSnapshot(persister, { index: 9, term: 3 }, undefined, "received");
    disk.kill();
    const again = await open(disk);
    expect(again.recovered.entries).toEqual([]);
    await save(again, { entries: [entry(10, 4)] });
    disk.kill();
    expect((await open(disk)).recovered.entries).toEqual([entry(10, 4)]);
  });

  test("a log that contains the snapshot's last entry is kept", async () => {
    const { disk, persister } = await openEmpty();
    await save(persister, { entries: entries(1, 20) });
    await writeSnapshot(persister, { index: 20, term: 1 });
    disk.kill();
    const again = await open(disk);
    expect(again.recovered.entries).toEqual(entries(1, 20));
    await save(again, { entries: [entry(21)] });
    disk.kill();
    expect((await open(disk)).recovered.entries).toEqual(entries(1, 21));
  });

  test("a log with a different term at the index of a corrupt snapshot does not replace it", async () => {
    const { disk, persister } = await openEmpty();
    await save(persister, { entries: entries(1, 20) });
    // The node has acknowledged this snapshot, which supersedes its uncommitted log entries.
    await writeSnapshot(persister, { index: 9, term: 3 }, undefined, "received");
    disk.kill();
    const file = `${directory}/snapshot-3-9`;
    disk.edit(file, (bytes) => flip(bytes, bytes.length - 1));
    expect(await getOpenError(disk)).toMatchObject({ code: "CORRUPT", file });
  });

  test("entries in neither the snapshot nor the log are reported as missing", async () => {
    const { disk, persister } = await openEmpty();
    for (let i = 1; i <= 20; i++) await save(persister, { entries: [big(i)] });
    await writeSnapshot(persister, { index: 18, term: 1 });
    await persister.compact({ index: 18, term: 1 }, 18);
    await persister.close();
    disk.remove(`${directory}/snapshot-1-18`);
    const error = await getOpenError(disk);
    expect(error.code).toBe("MISSING");
    expect(error.message).toMatch(/entries 1 to \d+ are in neither a snapshot nor the log/);
  });

  test("rejects a reset log whose snapshot is missing", async () => {
    const { disk, persister } = await openEmpty();
    await writeSnapshot(persister, { index: 18, term: 1 }, undefined, "received");
    await persister.resetLog({ index: 18, term: 1 });
    await persister.close();
    disk.remove(`${directory}/snapshot-1-18`);
    expect(await getOpenError(disk)).toMatchObject({ code: "MISSING" });
  });
});

function saveOrFail(persister: WalPersister, list: readonly LogEntry[]): Promise<unknown> {
  return new Promise((resolve) => {
    persister.onFailure = resolve;
    persister.save({ hardState: null, entries: list }, () => resolve(null));
  });
}

describe("a crash while a directory is initialized", () => {
  test("leaves a directory that can be opened, at any point", async () => {
    for (let steps = 0; ; steps++) {
      const disk = new MemoryDisk();
      let left = steps;
      let completed = true;
      disk.fault = () => {
        if (left-- > 0) return null;
        completed = false;
        return "EIO";
      };
      const opened = await open(disk).catch(() => null);
      if (opened !== null) await saveOrFail(opened, [entry(1)]);
      if (completed) break;
      disk.fault = () => null;
      let chance = steps;
      disk.crash(() => chance++ % 3 !== 0);
      const again = await open(disk);
      expect(again.recovered.hardState).toEqual({ term: 0, votedFor: -1 });
      await save(again, { entries: [entry(1)] });
      await again.close();
      if (steps > 200) throw new Error("opening takes too many steps");
    }
  });
});

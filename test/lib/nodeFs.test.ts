import { link, readdir, readFile, readlink, stat, writeFile } from "node:fs/promises";
import path from "node:path";
import { beforeEach, describe, expect, test } from "vitest";
import { nodeFs, writeFully, writeFullySync } from "../../lib/files/nodeFs.js";
import { eventually } from "../support/eventually.js";
import { tempDir } from "../support/tempDir.js";
import { hasProc } from "../support/tools.js";

let dir: string;
beforeEach(() => void (dir = tempDir()));

test("creates a directory recursively, idempotently and with owner-only permissions", async () => {
  const wanted = path.join(dir, "a", "b", "c");
  await nodeFs.makeDirectory(wanted);
  await nodeFs.makeDirectory(wanted);
  expect((await stat(wanted)).mode & 0o777).toBe(0o700);
  expect((await stat(path.join(dir, "a"))).mode & 0o777).toBe(0o700);
});

test("names a file that blocks the creation of a directory", async () => {
  const file = path.join(dir, "file");
  await writeFile(file, "kept");
  await expect(nodeFs.makeDirectory(file)).rejects.toMatchObject({ file });
  const below = path.join(file, "below");
  await expect(nodeFs.makeDirectory(below)).rejects.toMatchObject({ code: "UNUSABLE" });
  expect(await readdir(dir)).toEqual(["file"]);
});

test("processes can create the same parent directories concurrently", async () => {
  const folders = ["x", "y", "z"].map((name) => path.join(dir, "p", "q", name));
  await Promise.all(folders.map((folder) => nodeFs.makeDirectory(folder)));
  expect((await readdir(path.join(dir, "p", "q"))).toSorted()).toEqual(["x", "y", "z"]);
});

test("writes and reads beyond 2 GiB use the correct offset", async () => {
  const file = await nodeFs.open(path.join(dir, "large"), "create");
  const at = 5 * 2 ** 30 + 7;
  const bytes = Buffer.from("far behind");
  await file.write(bytes, at);
  file.writeSync(bytes, at + bytes.length);
  expect(await file.size()).toBe(at + 2 * bytes.length);
  const into = Buffer.alloc(100);
  expect(await file.read(into, at + 4)).toBe(2 * bytes.length - 4);
  expect(into.subarray(0, 16).toString()).toBe("behindfar behind");
  await file.close();
});

/** Large enough to be freed in several steps. */
const largeBytes = 12 * 1024 * 1024;

async function writeLarge(): Promise<string> {
  const file = path.join(dir, "large");
  await writeFile(file, Buffer.alloc(largeBytes, 7));
  return file;
}

/** Counts this process's open descriptors for an unlinked file. */
async function removedButOpen(file: string): Promise<number> {
  const descriptors = await readdir("/proc/self/fd");
  const targets = await Promise.all(
    descriptors.map((fd) => readlink(`/proc/self/fd/${fd}`).catch(() => "")),
  );
  return targets.filter((target) => target === `${file} (deleted)`).length;
}

test.runIf(hasProc)(
  "unlinking a large file removes the name at once and frees the space soon after",
  async () => {
    const file = await writeLarge();
    await nodeFs.unlink(file);
    expect(await readdir(dir)).toEqual([]);
    await eventually("the space is free", async () => (await removedButOpen(file)) === 0);
    await expect(nodeFs.unlink(file)).rejects.toMatchObject({ file });
  },
);

test.runIf(hasProc)("an open file can be read to its end after it was unlinked", async () => {
  const file = await writeLarge();
  const readers = [await nodeFs.open(file, "read"), await nodeFs.open(file, "read")] as const;
  await readers[0].close();
  await nodeFs.unlink(file);
  await eventually(
    "only the reader has the file open",
    async () => (await removedButOpen(file)) === 1,
  );
  const bytes = new Uint8Array(largeBytes);
  expect(await readers[1].read(bytes, 0)).toBe(largeBytes);
  expect(bytes.every((byte) => byte === 7)).toBe(true);
  await readers[1].close();
});

test.runIf(hasProc)("unlinking one of two hard links leaves the content intact", async () => {
  const file = await writeLarge();
  const backup = path.join(dir, "backup");
  await link(file, backup);
  await nodeFs.unlink(file);
  await eventually("the file is closed", async () => (await removedButOpen(file)) === 0);
  expect((await readFile(backup)).every((byte) => byte === 7)).toBe(true);
  expect((await stat(backup)).size).toBe(largeBytes);
});

/** A fake system call that writes the given byte counts in sequence, then 0. */
function taking(...counts: number[]) {
  const calls: (readonly [number, number])[] = [];
  const writeSome = (done: number, position: number): number => {
    calls.push([done, position]);
    return counts[calls.length - 1] ?? 0;
  };
  return { calls, writeSome };
}

const writers = {
  writeFullySync: async (
    length: number,
    position: number,
    some: (d: number, p: number) => number,
  ) => writeFullySync("/data/file", length, position, some),
  writeFully: (length: number, position: number, some: (d: number, p: number) => number) =>
    writeFully("/data/file", length, position, async (done, at) => some(done, at)),
};

describe.each(Object.entries(writers))("%s", (_, write) => {
  test("a short write is resumed at the correct offset", async () => {
    const { calls, writeSome } = taking(3, 1, 6);
    await write(10, 100, writeSome);
    expect(calls).toEqual([
      [0, 100],
      [3, 103],
      [4, 104],
    ]);
  });

  test("a write of 0 bytes is an error that reports the position", async () => {
    const { calls, writeSome } = taking(3);
    await expect(write(10, 100, writeSome)).rejects.toMatchObject({
      code: "IO",
      file: "/data/file",
      offset: 103,
    });
    expect(calls).toHaveLength(2);
  });
});

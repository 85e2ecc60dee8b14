/** Tests the read-only commands `list`, `dump` and `verify`. */

import { readdir, readFile, rm, stat, writeFile } from "node:fs/promises";
import path from "node:path";
import fc from "fast-check";
import { describe, expect, test } from "vitest";
import { encodeAccess } from "../../../kvserver/state/log/entries.js";
import { putU32 } from "../../../lib/bytes.js";
import { crc32 } from "../../../lib/crc32.js";
import { getErrorCode } from "../../../lib/errors.js";
import { escapeBytes } from "../../../lib/escape.js";
import { lockDirectory } from "../../../lib/files/dirLock.js";
import { fileFormat } from "../../../lib/files/fileFormat.js";
import { nodeFs } from "../../../lib/files/nodeFs.js";
import { WalPersister } from "../../../raft/persister/walPersister.js";
import {
  createSampleStore,
  parseFields,
  splitLines,
  run,
  Store,
  unescape,
} from "../../cluster/backup/support.js";
import { directory, flip, readRecords, segmentPath } from "../../raft/persister/support.js";
import { latin1Bytes } from "../../support/bytes.js";
import { MemoryDisk } from "../../support/memoryDisk.js";
import { tempDir } from "../../support/tempDir.js";

const snapshotFile = `${directory}/snapshot-3-3`;

/** Flips a bit of a file. */
function corrupt(disk: MemoryDisk, file: string, at: number): void {
  disk.edit(file, (contents) => flip(contents, at));
}

describe("list", () => {
  test("prints a directory's contents", async () => {
    const { code, out } = await run((await createSampleStore()).disk, ["list", directory]);
    expect(code).toBe(0);
    expect(out).toMatch(/^node +1$/m);
    expect(out).toMatch(/^storage id +[0-9a-f]{32}$/m);
    expect(out).toMatch(/^term +3, voted for node 2$/m);
    expect(out).toMatch(/^log +entries 1 \(term 3\) to 5 \(term 3\)$/m);
    expect(out).toMatch(/^segment +wal-0+1\.log {2}\d+ of 4096 bytes used, entries 1 to 5, open/m);
    expect(out).toMatch(
      /^snapshot +snapshot-3-3 {2}up to entry 3 \(term 3\), \d+ bytes of state$/m,
    );
    expect(out).not.toMatch(/torn|corrupt/);
  });

  test("--json prints machine-readable output", async () => {
    const { code, out } = await run((await createSampleStore()).disk, [
      "list",
      directory,
      "--json",
    ]);
    expect(code).toBe(0);
    expect(JSON.parse(out)).toMatchObject({
      identity: { nodeId: 1, initialised: true },
      logs: [{ term: 3, votedFor: 2, joining: false, first: { index: 1 }, last: { index: 5 } }],
      segments: [{ sequence: 1, firstIndex: 1, lastIndex: 5, sealed: false, fileBytes: 4096 }],
      snapshots: [{ index: 3, term: 3, isIntact: true }],
      torn: null,
      corruptions: [],
      startable: true,
    });
  });

  test("reports a node that is still joining, and an empty log", async () => {
    const disk = new MemoryDisk();
    const options = { nodeId: 0, segmentBytes: 4096, fs: disk.mount(), newNodeVotes: false };
    await (await WalPersister.open(directory, options)).close();
    const { out } = await run(disk, ["list", directory]);
    expect(out).toMatch(/^flags +joining/m);
    expect(out).toMatch(/^log +empty, continues after 0/m);
  });

  test("reports a torn last write, and corruption", async () => {
    const { disk } = await createSampleStore({ close: false });
    disk.kill();
    const last = readRecords(disk, 1).at(-1)!;
    corrupt(disk, segmentPath(1), last.payloadStart);
    const torn = await run(disk, ["list", directory]);
    expect(torn.code).toBe(0);
    expect(torn.out).toMatch(/^log +entries 1 \(term 3\) to 4/m);
    expect(torn.out).toContain(`wal-0000000000000001.log at byte ${last.offset}, `);
    const second = readRecords(disk, 1)[1]!;
    corrupt(disk, segmentPath(1), second.payloadStart);
    const corrupted = await run(disk, ["list", directory]);
    expect(corrupted.code).toBe(65);
    expect(corrupted.out).toContain(`${segmentPath(1)} at byte ${second.offset}: `);
    expect(corrupted.out).toContain("--rebuild");
    expect(corrupted.out).not.toMatch(/^torn/m);
  });
});

describe("dump", () => {
  test("prints each entry on a line", async () => {
    const { code, out } = await run((await createSampleStore()).disk, ["dump", directory]);
    expect(code).toBe(0);
    const lines = splitLines(out);
    expect(lines).toHaveLength(5);
    expect(lines[0]).toBe("index=1 term=3 kind=noop");
    expect(lines[1]).toBe(
      "index=2 term=3 kind=boost op=Put client=client request=1 unfinished=0 time=0 key=a value=1",
    );
    expect(lines[2]).toMatch(/kind=write .* op=put/);
  });

  test("--from and --to select a range, and --keys prints lengths instead of values", async () => {
    const disk = (await createSampleStore()).disk;
    const { out } = await run(disk, ["dump", directory, "--from", "3", "--to", "4", "--keys"]);
    expect(splitLines(out).map((line) => parseFields(line).get("index"))).toEqual(["3", "4"]);
    expect(out).toContain("key=b valueBytes=1");
    expect(out).not.toContain("value=");
  });

  test("--state prints the pairs of the snapshot", async () => {
    const { code, out } = await run((await createSampleStore()).disk, [
      "dump",
      directory,
      "--state",
    ]);
    expect({ code, out }).toEqual({ code: 0, out: "key=a value=1\nkey=b value=2\n" });
  });

  test("prints keys and values in a form that round-trips", async () => {
    const anyBytes = fc.uint8Array({ maxLength: 20 });
    const pairs = fc.array(fc.tuple(anyBytes, anyBytes), { minLength: 1, maxLength: 8 });
    const property = fc.asyncProperty(pairs, async (all) => {
      const store = await Store.create();
      for (const [key, value] of all) await store.putBytes(key, value);
      await store.close();
      const { out } = await run(store.disk, ["dump", directory, "--from", "2"]);
      const shown = splitLines(out).map((line) => {
        const fields = parseFields(line);
        return [unescape(fields.get("key")!), unescape(fields.get("value")!)];
      });
      expect(shown.map((pair) => pair.map((part) => Buffer.from(part).toString("hex")))).toEqual(
        all.map((pair) => pair.map((part) => Buffer.from(part).toString("hex"))),
      );
    });
    await fc.assert(property, { numRuns: 40 });
  });

  test("escapes all but printable ASCII", () => {
    const all = Uint8Array.from({ length: 256 }, (_, byte) => byte);
    expect(escapeBytes(all)).toMatch(/^[\x21-\x7e]+$/);
    expect(unescape(escapeBytes(all))).toEqual(Buffer.from(all));
    expect(escapeBytes(Buffer.from("a b\\xZ\0"))).toBe("a\\x20b\\x5cxZ\\x00");
  });

  test("prints a command that can't be decoded", async () => {
    const store = await Store.create();
    await store.command(Uint8Array.of(0x32, 0xff));
    await store.close();
    const { out } = await run(store.disk, ["dump", directory, "--from", "2"]);
    expect(out).toBe("index=2 term=3 kind=unreadable value=2\\xff\n");
  });

  test("prints the entries before the corruption and in later segments, then reports it", async () => {
    const store = await Store.create();
    for (let i = 0; i < 6; i++) await store.put(`key${i}`, "v".repeat(1000));
    await store.close();
    const corrupted = readRecords(store.disk, 1)[3]!;
    corrupt(store.disk, segmentPath(1), corrupted.payloadStart);
    const { code, out, err } = await run(store.disk, ["dump", directory, "--keys"]);
    expect(code).toBe(65);
    const indexes = splitLines(out).map((line) => Number(parseFields(line).get("index")));
    expect(indexes[0]).toBe(1);
    expect(indexes.at(-1)).toBe(7);
    expect(indexes.length).toBeLessThan(7);
    expect(err).toContain(`${segmentPath(1)} at byte ${corrupted.offset}`);
  });

  test("never prints users and roles", async () => {
    const store = await Store.create();
    await store.put("a", "1");
    await store.command(encodeAccess(5, 0, latin1Bytes("secret")));
    await store.snapshot();
    await store.close();
    const log = await run(store.disk, ["dump", directory]);
    const state = await run(store.disk, ["dump", directory, "--state"]);
    expect(splitLines(log.out)[2]).toBe("index=3 term=3 kind=access time=5 replaces=0");
    expect(splitLines(state.out)).toEqual(["access revision=1", "key=a value=1"]);
  });

  test("--state reports a missing snapshot", async () => {
    const store = await Store.create();
    await store.close();
    const { code, err } = await run(store.disk, ["dump", directory, "--state"]);
    expect(code).toBe(1);
    expect(err).toContain("no intact snapshot");
  });
});

describe("verify", () => {
  test("reports no errors for an intact directory", async () => {
    const { code, out, err } = await run((await createSampleStore()).disk, ["verify", directory]);
    expect({ code, err }).toEqual({ code: 0, err: "" });
    expect(out).toBe(`good    ${directory}: 5 entries, a snapshot of 2 keys\n`);
  });

  test("reports every corruption with its location and remedy", async () => {
    const disk = (await createSampleStore()).disk;
    const second = readRecords(disk, 1)[1]!;
    corrupt(disk, segmentPath(1), second.payloadStart);
    corrupt(disk, snapshotFile, 64);
    corrupt(disk, `${directory}/identity`, 20);
    const { code, out } = await run(disk, ["verify", directory]);
    expect(code).toBe(65);
    expect(out).toContain(`${directory}/identity at byte 0: `);
    expect(out).toContain(`${segmentPath(1)} at byte ${second.offset}: `);
    expect(out).toContain(`${snapshotFile} at byte 64: `);
    expect(out.match(/--rebuild/g)).toHaveLength(3);
    const json = await run(disk, ["verify", directory, "--json"]);
    const report = JSON.parse(json.out) as { good: boolean; corruptions: unknown[] };
    expect(report.good).toBe(false);
    expect(report.corruptions).toHaveLength(3);
    expect(report.corruptions[1]).toMatchObject({ code: "CORRUPT", offset: second.offset });
  });

  test("reports whether a node can start without a corrupt snapshot", async () => {
    const disk = (await createSampleStore()).disk;
    corrupt(disk, snapshotFile, 64);
    const { code, out } = await run(disk, ["verify", directory]);
    expect(code).toBe(65);
    expect(out).toContain("the node can start without it");
    const store = await Store.create();
    for (let i = 0; i < 9; i++) await store.put(`key${i}`, "v".repeat(1000));
    await store.snapshot();
    await store.compact(10);
    await store.close();
    corrupt(store.disk, `${directory}/snapshot-3-10`, 64);
    expect((await run(store.disk, ["verify", directory])).out).toContain("--rebuild");
  });

  test("reports an older format as unsupported, not as corrupt", async () => {
    const disk = (await createSampleStore()).disk;
    for (const file of [`${directory}/identity`, segmentPath(1), snapshotFile]) {
      const older = disk.contents(file).slice();
      putU32(older, 8, fileFormat - 1);
      putU32(older, 60, crc32(older, 0, 60));
      disk.replace(file, older);
    }
    const { code, out } = await run(disk, ["verify", directory]);
    expect(code).toBe(65);
    expect(out).toMatch(/^UNSUPPORTED FORMAT /);
    expect(out).toContain(`unsupported format ${directory}/identity at byte 8: `);
    expect(out).not.toMatch(/corrupt|--rebuild/i);
  });

  test("detects missing and renamed segments", async () => {
    const store = await Store.create();
    for (let i = 0; i < 12; i++) await store.put(`key${i}`, "v".repeat(1000));
    await store.close();
    const disk = store.disk;
    const third = disk.contents(segmentPath(3));
    disk.remove(segmentPath(2));
    const gone = await run(disk, ["verify", directory]);
    expect(gone.code).toBe(65);
    expect(gone.out).toContain(`${segmentPath(2)}: WAL segment 2 is missing`);
    disk.replace(segmentPath(2), third);
    const renamed = await run(disk, ["verify", directory]);
    expect(renamed.out).toContain(`${segmentPath(2)} at byte 32: `);
    expect(renamed.out).toContain("move each back");
  });

  test("detects a snapshot with valid checksums but invalid contents", async () => {
    const store = await Store.create();
    const snapshot = { index: 1, term: 3 };
    await store.close();
    const options = { nodeId: 1, segmentBytes: 4096, fs: store.disk.mount() };
    const persister = await WalPersister.open(directory, options);
    const writer = await persister.createSnapshot(snapshot, "local");
    await writer.write(new Uint8Array(1000));
    await writer.commit();
    await persister.close();
    const { code, out } = await run(store.disk, ["verify", directory]);
    expect(code).toBe(65);
    expect(out).toContain(`${directory}/snapshot-3-1 at byte 64: `);
  });
});

async function onRealDisk(): Promise<string> {
  const dir = tempDir();
  const { disk } = await createSampleStore({ close: false });
  disk.kill();
  corrupt(disk, segmentPath(1), readRecords(disk, 1).at(-1)!.payloadStart);
  for (const file of disk.paths()) {
    if (!path.basename(file).startsWith("lock.")) {
      await writeFile(path.join(dir, path.basename(file)), disk.contents(file));
    }
  }
  await writeFile(path.join(dir, "wal-0000000000000002.log.tmp"), "half made");
  return dir;
}

async function readDirectoryState(dir: string): Promise<unknown> {
  const names = (await readdir(dir)).sort((a, b) => (a < b ? -1 : 1));
  return Promise.all(
    names.map(async (name) => {
      const file = path.join(dir, name);
      const { mtimeNs, ctimeNs } = await stat(file, { bigint: true });
      return { name, mtimeNs, ctimeNs, contents: (await readFile(file)).toString("hex") };
    }),
  );
}

describe("a data directory", () => {
  test("is never modified, not even to repair a torn write", async () => {
    const dir = await onRealDisk();
    const before = await readDirectoryState(dir);
    for (const argv of [
      ["list", dir],
      ["dump", dir],
      ["dump", dir, "--state"],
      ["verify", dir],
      ["export", dir, `${dir}.backup`, "--through-log"],
    ]) {
      expect(await run(null, argv, { fs: nodeFs })).toMatchObject({ code: 0 });
      expect(await readDirectoryState(dir)).toEqual(before);
    }
    await rm(`${dir}.backup`);
  });

  test("of a running node is rejected, and the process id is reported", async () => {
    const dir = await onRealDisk();
    const unlock = await lockDirectory(dir);
    const { code, err } = await run(null, ["verify", dir], { fs: nodeFs });
    await unlock();
    expect(code).toBe(77);
    expect(err).toContain(`${dir} is locked by process ${process.pid}; stop the node first`);
    expect(await run(null, ["verify", dir], { fs: nodeFs })).toMatchObject({ code: 0 });
  });

  test("without node data is rejected and not locked", async () => {
    const dir = tempDir();
    for (const name of ["node0", "node1"]) await nodeFs.makeDirectory(path.join(dir, name));
    const outcome = await run(null, ["list", dir], { fs: nodeFs });
    expect(outcome.code).toBe(77);
    expect(outcome.err).toContain("did you mean its subdirectory node0 or node1?");
    expect(await readdir(dir)).toEqual(["node0", "node1"]);
    const missing = await run(null, ["list", path.join(dir, "nope")], { fs: nodeFs });
    expect(missing).toMatchObject({ code: 77 });
    expect(missing.err).toContain("no such directory");
    await expect(stat(path.join(dir, "nope"))).rejects.toSatisfy(
      (e) => getErrorCode(e) === "ENOENT",
    );
  });

  test("on a failing disk is reported with the file that can't be read", async () => {
    const disk = (await createSampleStore()).disk;
    disk.fault = (operation, file) =>
      operation === "read" && file === segmentPath(1) ? "EIO" : null;
    const { code, out } = await run(disk, ["verify", directory]);
    expect(code).toBe(65);
    expect(out).toContain(segmentPath(1));
    expect(out).toContain("copy the readable files");
  });
});

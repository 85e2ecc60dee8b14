/** Tests `data export` and `restore`: a restore either restores all exported data or has no effect. */

import { createHash } from "node:crypto";
import { mkdir, readdir, rm, writeFile } from "node:fs/promises";
import path from "node:path";
import fc from "fast-check";
import { beforeEach, describe, expect, test } from "vitest";
import { command as restore } from "../../../cli/restore.js";
import { BackupError } from "../../../cluster/backup/backupFormat.js";
import { BackupReader } from "../../../cluster/backup/backupReader.js";
import { BackupWriter } from "../../../cluster/backup/backupWriter.js";
import { getMemberFilePath, writeMemberFile } from "../../../cluster/identity/memberFile.js";
import { encodeAccess, noRetention } from "../../../kvserver/state/log/entries.js";
import { encodeHeader, encodeVersion } from "../../../kvserver/state/snapshotRecords.js";
import { restoreState } from "../../../kvserver/state/stateRestore.js";
import { crc32 } from "../../../lib/crc32.js";
import { nodeFs } from "../../../lib/files/nodeFs.js";
import { firstVersion } from "../../../raft/core/clusterVersions.js";
import { MemberKey } from "../../../raft/handshake/memberKey.js";
import { WalPersister } from "../../../raft/persister/walPersister.js";
import { directory, flip, readSnapshot, segmentPaths } from "../../raft/persister/support.js";
import { latin1Bytes } from "../../support/bytes.js";
import { MemoryDisk } from "../../support/memoryDisk.js";
import { tempDir } from "../../support/tempDir.js";
import { runInTerminal, type CommandResult } from "../../support/terminal.js";
import { getSampleSize } from "../../support/thorough.js";
import { createSampleStore, type CommandOverrides, run, Store } from "./support.js";

const file = "/backups/b";
const exportSnapshot = ["export", directory, file, "--snapshot-only"];
const hex = (part: Uint8Array): string => Buffer.from(part).toString("hex");

/** An independent backup parser that follows docs/reference/storage.md. */
function readAsDocumented(backup: Uint8Array): {
  index: bigint;
  flags: number;
  revoked: unknown;
  pairs: string[];
} {
  const view = Buffer.from(backup);
  expect(view.subarray(0, 8).toString()).toBe("KVBACKUP");
  expect(view.readUInt32LE(8)).toBe(9);
  let crc = view.readUInt32LE(60);
  expect(crc).toBe(crc32(view, 0, 60));
  const payloads = [];
  let at = 64;
  for (let length = view.readUInt32LE(at); length !== 0; length = view.readUInt32LE(at)) {
    const end = at + 8 + length;
    crc = crc32(view, at + 8, end, crc32(view, at, at + 4, crc));
    expect(view.readUInt32LE(at + 4)).toBe(crc);
    payloads.push(view.subarray(at + 8, end));
    at = end;
  }
  const trailerAt = view.length - 64;
  expect(hex(view.subarray(at, trailerAt))).toMatch(/^(00){0,511}$/);
  expect(view.length % 512).toBe(32);
  at = trailerAt;
  crc = crc32(view, at + 8, at + 32, crc32(view, at, at + 4, crc));
  expect(view.readUInt32LE(at + 4)).toBe(crc);
  expect(view.subarray(at + 8, at + 16).toString()).toBe("KVBKEND\0");
  const digest = createHash("sha256").update(view.subarray(0, -32)).digest();
  expect(hex(view.subarray(-32))).toBe(hex(digest));
  expect(view.readBigUInt64LE(at + 24)).toBe(BigInt(Buffer.concat(payloads).length));
  const revoked: unknown = JSON.parse(payloads[0]!.toString());
  const payload = Buffer.concat(payloads.slice(1));
  const pairs = [];
  // These states have no users, leases or changes.
  expect(payload.subarray(0, 12).toString()).toBe("KVSTATE\n\x09\0\0\0");
  expect([payload.readBigUInt64LE(80), payload.readBigUInt64LE(88)]).toEqual([0n, 0n]);
  let p = 120;
  for (let sessions = payload.readUInt32LE(24); sessions > 0; sessions--)
    p +=
      32 + payload.readUInt32LE(p) + payload.readUInt32LE(p + 28) + 8 * payload.readUInt32LE(p + 4);
  while (p < payload.length) {
    const key = payload.subarray(p + 40, p + 40 + payload.readUInt32LE(p));
    const valueAt = p + 40 + key.length;
    const value = payload.subarray(valueAt, valueAt + payload.readUInt32LE(p + 4));
    pairs.push(`${hex(key)}=${hex(value)}`);
    p = valueAt + value.length;
  }
  expect(view.readBigUInt64LE(at + 16)).toBe(0n);
  expect(payload.readBigUInt64LE(32)).toBe(BigInt(pairs.length));
  return { index: view.readBigUInt64LE(32), flags: view.readUInt32LE(48), revoked, pairs };
}

const pairOf = (key: string, value: string): string =>
  `${hex(latin1Bytes(key))}=${hex(latin1Bytes(value))}`;

/** Creates the directory of node 1, with a=1 in the snapshot and b=2 in the log after it. */
async function createMember(voters: number, firstId = 1): Promise<MemoryDisk> {
  const store = await Store.create();
  await store.setMembers(voters, firstId);
  await store.put("a", "1");
  await store.snapshot();
  await store.put("b", "2");
  await store.close();
  return store.disk;
}

describe("export", () => {
  test("of a sole voter includes the whole log", async () => {
    const disk = await createMember(1);
    expect(await run(disk, ["export", directory, file])).toMatchObject({ code: 0, err: "" });
    const { pairs } = readAsDocumented(disk.contents(file));
    expect(pairs).toEqual([pairOf("a", "1"), pairOf("b", "2")]);
    await run(disk, ["export", directory, file, "--force", "--snapshot-only"]);
    expect(readAsDocumented(disk.contents(file)).pairs).toEqual([pairOf("a", "1")]);
  });

  test.each([
    ["one of three voters", () => createMember(3)],
    ["a node other than the sole voter", () => createMember(1, 2)],
    ["a node that records no members", async () => (await createSampleStore()).disk],
  ])("of %s fails if entries follow the snapshot", async (_, create) => {
    const disk = await create();
    const { code, err } = await run(disk, ["export", directory, file]);
    expect(code).toBe(1);
    expect(err).toMatch(/log entries 4 to \d.*--through-log.*--snapshot-only/);
    expect(disk.paths()).not.toContain(file);
  });

  test("rejects --through-log together with --snapshot-only", async () => {
    const argv = ["export", directory, file, "--through-log", "--snapshot-only"];
    expect(await run(await createMember(1), argv)).toMatchObject({ code: 2 });
  });

  test("--snapshot-only writes the snapshot's contents and warns about newer entries", async () => {
    const { disk } = await createSampleStore();
    const { code, out, err } = await run(disk, exportSnapshot);
    expect(code).toBe(0);
    expect(out).toMatch(
      /^\/backups\/b: 2 keys, .* as of entry 3 \(term 3\), checksum [0-9a-f]{64}\n.*data verify/,
    );
    expect(err).toContain("log entries 4 to 5 are not in the backup");
    const backup = readAsDocumented(disk.contents(file));
    expect(backup).toEqual({
      index: 3n,
      flags: 0,
      revoked: [],
      pairs: [pairOf("a", "1"), pairOf("b", "2")],
    });
  });

  test("--through-log includes the log and flags the backup accordingly", async () => {
    const { disk } = await createSampleStore();
    const { code, out, err } = await run(disk, ["export", directory, file, "--through-log"]);
    expect(code).toBe(0);
    expect(out).toContain("3 keys");
    expect(err).toContain("may be uncommitted");
    const pairs = [pairOf("a", "4"), pairOf("b", "2"), pairOf("c", "3")];
    expect(readAsDocumented(disk.contents(file))).toEqual({
      index: 5n,
      flags: 1,
      revoked: [],
      pairs,
    });
  });

  test("without a snapshot advises --through-log", async () => {
    const store = await Store.create();
    await store.put("a", "1");
    await store.close();
    const { code, err } = await run(store.disk, ["export", directory, file]);
    expect(code).toBe(1);
    expect(err).toContain("--through-log");
    await run(store.disk, ["export", directory, file, "--through-log"]);
    expect(readAsDocumented(store.disk.contents(file)).pairs).toEqual([pairOf("a", "1")]);
  });

  test("replaces a file only with --force", async () => {
    const { disk } = await createSampleStore();
    disk.replace(file, latin1Bytes("precious"));
    const rejected = await run(disk, exportSnapshot);
    expect(rejected).toMatchObject({ code: 1, out: "" });
    expect(rejected.err).toContain(`${file} already exists`);
    expect(disk.contents(file)).toEqual(new Uint8Array(latin1Bytes("precious")));
    expect(await run(disk, [...exportSnapshot, "--force"])).toMatchObject({ code: 0 });
    expect(readAsDocumented(disk.contents(file)).pairs).toHaveLength(2);
  });

  test("with a corrupt log exports the snapshot only with --snapshot-only", async () => {
    const { disk } = await createSampleStore();
    const segment = `${directory}/wal-0000000000000001.log`;
    disk.edit(segment, (contents) => flip(contents, 300));
    const plain = await run(disk, ["export", directory, file]);
    expect(plain).toMatchObject({ code: 1, err: expect.stringContaining("--snapshot-only") });
    const snapshot = await run(disk, exportSnapshot);
    expect(snapshot.code).toBe(0);
    expect(snapshot.err).toContain("omits corrupt data: ");
    expect(readAsDocumented(disk.contents(file)).pairs).toHaveLength(2);
    const log = await run(disk, ["export", directory, `${file}2`, "--through-log"]);
    expect(log.code).toBe(65);
    expect(log.err).toContain(segment);
    expect(disk.paths()).not.toContain(`${file}2`);
  });

  test.each(["ENOSPC", "EIO"])(
    "after %s keeps the old file and leaves no temporary file",
    async (errno) => {
      const { disk } = await createSampleStore();
      disk.replace(file, latin1Bytes("precious"));
      const before = disk.paths();
      disk.fault = (operation, at) =>
        operation === "write" && at.startsWith("/backups/") ? errno : null;
      const { code } = await run(disk, [...exportSnapshot, "--force"]);
      expect(code).toBe(errno === "ENOSPC" ? 73 : 74);
      expect(disk.paths()).toEqual(before);
      expect(disk.contents(file)).toEqual(new Uint8Array(latin1Bytes("precious")));
    },
  );

  test("leaves no file if verification after writing fails", async () => {
    const { disk } = await createSampleStore();
    const before = disk.paths();
    disk.fault = (operation, at) => {
      const isReadBack = operation === "open" && at.startsWith(file) && disk.paths().includes(at);
      if (isReadBack) disk.edit(at, (contents) => flip(contents, 100));
      return null;
    };
    const { err } = await run(disk, exportSnapshot);
    expect(err).toContain("checksum mismatch");
    expect(disk.paths()).toEqual(before);
  });

  test("leaves no file when it is interrupted at any point", async () => {
    const { disk } = await createSampleStore();
    const before = disk.paths();
    let wasWhole = false;
    for (let polls = 1; !wasWhole; polls++) {
      const outcome = await run(disk, exportSnapshot, interruptedAt(polls));
      wasWhole = outcome.code === 0;
      if (wasWhole) break;
      expect(outcome).toMatchObject({ code: 130, out: "", err: "mprpc-raft: interrupted\n" });
      expect(disk.paths()).toEqual(before);
    }
    expect(disk.paths()).toContain(file);
  });
});

/** Simulates Ctrl-C at the nth check of the abort signal. */
function interruptedAt(nth: number): CommandOverrides {
  let polls = 0;
  const signal = new AbortController().signal;
  Object.defineProperty(signal, "aborted", { get: () => ++polls >= nth });
  return { signal };
}

function backupOf(pairs: readonly (readonly [Uint8Array, Uint8Array])[]): MemoryDisk {
  const disk = new MemoryDisk();
  const writer = new BackupWriter({ meta: { index: 7, term: 2 } }, ["ab".repeat(16)]);
  const counts = { sessionCount: 0, keyCount: pairs.length, leaseCount: 0, changeCount: 0 };
  const history = {
    clusterVersion: firstVersion,
    revision: 5,
    compactedRevision: 5,
    retention: noRetention,
  };
  writer.append(encodeHeader({ logTimeMs: 0, hasAccess: false, ...counts, ...history }));
  const head = { createRevision: 2, modRevision: 3, version: 2, reference: 0 };
  for (const [key, value] of pairs) writer.append(encodeVersion({ key, value, ...head }));
  writer.finish();
  disk.replace(file, Buffer.concat(writer.take()));
  return disk;
}

async function readAll(disk: MemoryDisk): Promise<Uint8Array> {
  const reader = await BackupReader.open(disk.mount(), file);
  const payloads = [];
  for await (const payload of reader.payloads()) payloads.push(payload);
  return Buffer.concat(payloads);
}

describe("a backup", () => {
  test("is rejected after any bit flip or truncation", async () => {
    const disk = backupOf([
      [latin1Bytes("a"), latin1Bytes("1")],
      [latin1Bytes("b"), latin1Bytes("22")],
    ]);
    const whole = disk.contents(file);
    expect(hex(await readAll(disk))).toHaveLength(2 * (120 + 40 + 2 + 40 + 3));
    for (let bit = 0; bit < whole.length * 8; bit++) {
      const changed = whole.slice();
      changed[bit >> 3]! ^= 1 << (bit & 7);
      disk.replace(file, changed);
      const error = await readAll(disk).catch((caught: unknown) => caught);
      expect(error, `bit ${bit}`).toBeInstanceOf(BackupError);
      expect(error).toMatchObject({ file });
    }
    for (let length = 0; length < whole.length; length++) {
      disk.replace(file, whole.subarray(0, length));
      await expect(readAll(disk), `${length} bytes`).rejects.toBeInstanceOf(BackupError);
    }
  });

  test("holds values larger than its blocks", async () => {
    const value = new Uint8Array(700_000).map((_, i) => i);
    const disk = backupOf([
      [latin1Bytes("a"), value],
      [latin1Bytes("b"), value],
    ]);
    const { pairs } = readAsDocumented(disk.contents(file));
    expect(pairs).toEqual([pairOf("a", Buffer.from(value).toString("latin1")), expect.anything()]);
  });
});

describe("restore", () => {
  let dir: string;
  let nodes: string;

  beforeEach(async () => {
    dir = tempDir();
    nodes = path.join(dir, "nodes.conf");
    const list = [0, 1, 2].map((id) => `node${id}ip=127.0.0.1\nnode${id}port=${7001 + id}\n`);
    await writeFile(nodes, `${list.join("")}segmentBytes=65536\n`);
  });

  async function restoreBackup(
    disk: MemoryDisk,
    more: readonly string[] = [],
    overrides: CommandOverrides = {},
  ): Promise<CommandResult> {
    const backup = path.join(dir, "b");
    await writeFile(backup, disk.contents(file));
    const argv = [backup, "-f", nodes, "--data-dir", path.join(dir, "data"), ...more];
    return runInTerminal(restore, argv, overrides);
  }

  const created = async (): Promise<string[]> =>
    (await readdir(path.join(dir, "data")).catch(() => [])).sort((a, b) => (a < b ? -1 : 1));

  async function openNode(id: number): Promise<WalPersister> {
    const options = { nodeId: id, segmentBytes: 65536, newNodeVotes: false };
    return WalPersister.open(path.join(dir, "data", `node${id}`), options);
  }

  test("writes node 0 as the only voter of a new cluster, which continues the backup's log", async () => {
    const { code, out, err } = await restoreBackup(
      backupOf([[latin1Bytes("a"), latin1Bytes("1")]]),
    );
    expect({ code, err }).toEqual({ code: 0, err: "" });
    expect(await created()).toEqual(["node0"]);
    const [, clusterId, revision] = /new cluster (\w{32}), at revision (\d+)/.exec(out)!;
    expect(out).toContain("move their data directories away");
    const persister = await openNode(0);
    const machine = await restoreState([(await readSnapshot(persister))!]);
    await persister.close();
    const { snapshot, entries, hardState } = persister.recovered;
    expect({ entries, hardState }).toEqual({ entries: [], hardState: { term: 2, votedFor: -1 } });
    expect(snapshot).toMatchObject({ index: 7, term: 2, clusterVersion: machine.clusterVersion });
    expect(hex(machine.clusterVersion.id)).toBe(clusterId);
    expect(clusterId).not.toMatch(/^0{16}/);
    expect(machine.data).toMatchObject({ revision: Number(revision), floor: Number(revision) });
    const learner = { role: "learner", becomesVoter: true };
    expect(snapshot!.members).toMatchObject({
      clusterId,
      generation: Number(revision),
      revokedCertificates: ["ab".repeat(16)],
      members: [{ id: 0, role: "voter", addresses: ["127.0.0.1:7001"] }, learner, learner],
    });
    const verified = await run(null, ["verify", path.join(dir, "data", "node0")], { fs: nodeFs });
    expect(verified.out).toMatch(/^good .* 0 entries, a snapshot of 1 keys/);
  });

  test.each([
    ["b:1, A:2,a:10,b:1", [["a:10"], ["a:2"], ["b:1"]], "Start the instance at a:10 with"],
    ["none", [[]], "Start the application with"],
  ])("with --peers %s, numbers the members as embedded nodes do", async (peers, lists, step) => {
    const backup = path.join(dir, "b");
    await writeFile(backup, backupOf([]).contents(file));
    const argv = [backup, "--data-dir", path.join(dir, "data")];
    for (const wrong of [
      [],
      ["--peers", "a"],
      ["--peers", "0.0.0.0:1"],
      ["--peers", peers, "-f", nodes],
    ])
      expect(await runInTerminal(restore, [...argv, ...wrong])).toMatchObject({ code: 2 });
    expect((await runInTerminal(restore, [...argv, "--peers", peers])).out).toContain(step);
    const persister = await openNode(0);
    await persister.close();
    expect(persister.recovered.snapshot!.members!.members).toMatchObject(
      lists.map((addresses, id) => ({ id, addresses })),
    );
  });

  test("rejects -i, which would create a cluster on each machine", async () => {
    const { code, err } = await restoreBackup(backupOf([]), ["-i", "1"]);
    expect(code).toBe(2);
    expect(err).toContain("run it once, on the machine of node 0");
    expect(await created()).toEqual([]);
  });

  test("tells the operator to update a pinned cluster ID", async () => {
    const env = { KV_CLUSTER_ID: "1".repeat(32) };
    const { out } = await restoreBackup(backupOf([]), [], { env });
    expect(out).toContain(`Set clusterId=${/new cluster (\w{32})/.exec(out)![1]} `);
  });

  test("restores arbitrary keys and values", async () => {
    const anyBytes = fc.uint8Array({ maxLength: 12 });
    const anyPairs = fc.uniqueArray(fc.tuple(anyBytes, anyBytes), {
      selector: ([key]) => hex(key),
      maxLength: 20,
    });
    const property = fc.asyncProperty(anyPairs, async (pairs) => {
      await rm(path.join(dir, "data"), { recursive: true, force: true });
      const store = await Store.create();
      for (const [key, value] of pairs) await store.putBytes(key, value);
      await store.close();
      await run(store.disk, ["export", directory, file, "--through-log"]);
      expect(await restoreBackup(store.disk)).toMatchObject({ code: 0 });
      const persister = await openNode(0);
      const machine = await restoreState([(await readSnapshot(persister))!]);
      await persister.close();
      expect(machine.keyCount).toBe(pairs.length);
      expect(machine.sessionCount).toBe(pairs.length === 0 ? 0 : 1);
      for (const [key, value] of pairs) expect(hex(machine.get(key)!)).toBe(hex(value));
    });
    await fc.assert(property, { numRuns: getSampleSize(15) });
  });

  test("restores users and roles, so that a restore does not bypass access control", async () => {
    const store = await Store.create();
    const document = new Uint8Array(700_000).fill(9);
    await store.command(encodeAccess(0, 0, latin1Bytes("old users")));
    await store.command(encodeAccess(0, 1, document));
    await store.put("a", "1");
    await store.snapshot();
    await store.close();
    await run(store.disk, ["export", directory, file]);
    expect(await restoreBackup(store.disk)).toMatchObject({ code: 0 });
    const persister = await openNode(0);
    const machine = await restoreState([(await readSnapshot(persister))!]);
    await persister.close();
    expect(machine.access.revision).toBe(2);
    expect(Buffer.from(machine.access.document).equals(document)).toBe(true);
    expect(machine.get(latin1Bytes("a"))).toEqual(new Uint8Array(latin1Bytes("1")));
  });

  test("rejects the format of a pre-release build, whatever its checksum", async () => {
    const disk = backupOf([]);
    const backup = Buffer.from(disk.contents(file));
    backup.writeUInt32LE(7, 8);
    backup.writeUInt32LE(crc32(backup, 0, 60, 1), 60);
    disk.replace(file, backup);
    const { code, err } = await restoreBackup(disk);
    expect(code).toBe(65);
    expect(err).toContain("was written by a pre-release build");
    expect(await created()).toEqual([]);
  });

  test("writes nothing while any node has old data", async () => {
    const disk = backupOf([]);
    await mkdir(path.join(dir, "data", "node1"), { recursive: true });
    await writeFile(path.join(dir, "data", "node1", "precious"), "");
    const { code, err } = await restoreBackup(disk);
    expect(code).toBe(1);
    expect(err).toContain("node1 is not empty");
    expect(await created()).toEqual(["node1"]);
    await rm(path.join(dir, "data", "node1", "precious"));
    const marker = path.join(dir, "data", "node0.rebuilding");
    await writeFile(marker, "");
    expect((await restoreBackup(disk)).err).toContain(`${marker} belongs to the old cluster`);
    await rm(marker);
    expect(await restoreBackup(disk)).toMatchObject({ code: 0 });
  });

  test("rejects a corrupt backup and leaves no directory", async () => {
    const pairs = Array.from({ length: 40 }, (_, i) => [
      latin1Bytes(`key${String(i).padStart(2, "0")}`),
      new Uint8Array(30_000).fill(i),
    ]);
    const disk = backupOf(pairs as [Uint8Array, Uint8Array][]);
    const whole = disk.contents(file);
    for (const at of [3, 20, 100, 600_000, whole.length - 70, whole.length - 1]) {
      const changed = whole.slice();
      flip(changed, at);
      disk.replace(file, changed);
      const { code, err } = await restoreBackup(disk);
      expect(code).toBe(65);
      expect(err).toMatch(/another copy of the backup|not a backup file/);
      expect(err).toMatch(/\/b at byte \d+\)/);
      expect(await created()).toEqual([]);
    }
  });

  test("accepts the same files as data verify", async () => {
    const verify = async (disk: MemoryDisk): Promise<CommandResult> => {
      await writeFile(path.join(dir, "b"), disk.contents(file));
      return run(null, ["verify", path.join(dir, "b")], { fs: nodeFs });
    };
    const one = [latin1Bytes("k"), latin1Bytes("1")] as const;
    const disk = backupOf([one]);
    expect((await verify(disk)).out).toMatch(/^good .* 1 keys, .* as of entry 7/);
    disk.edit(file, (contents) => flip(contents, contents.length - 1));
    for (const corrupt of [disk, backupOf([one, one])])
      expect(await verify(corrupt)).toMatchObject({ code: 65, out: "" });
  });

  test("rejects unsorted keys", async () => {
    const one = [latin1Bytes("k"), latin1Bytes("1")] as const;
    const { code, err } = await restoreBackup(backupOf([one, one]));
    expect(code).toBe(65);
    expect(err).toContain("keys out of order");
  });

  test("leaves no directory when it is interrupted at any point", async () => {
    const disk = backupOf([[latin1Bytes("a"), latin1Bytes("1")]]);
    for (let polls = 1; ; polls++) {
      const outcome = await restoreBackup(disk, [], interruptedAt(polls));
      if (outcome.code === 0) break;
      expect(outcome).toMatchObject({ code: 130, out: "" });
      expect(await created()).toEqual([]);
    }
    expect(await created()).toEqual(["node0"]);
  });

  test("rejects a C++-compatible config", async () => {
    const outcome = await restoreBackup(backupOf([]), [], {
      env: { KV_COMMAND_CODEC: "boost" },
    });
    expect(outcome.code).toBe(1);
    expect(outcome.err).toContain("remove the setting commandCodec=boost");
    expect(await created()).toEqual([]);
  });

  test("reports a missing file", async () => {
    const argv = [path.join(dir, "nope"), "-f", nodes, "--data-dir", dir];
    const { code, err } = await runInTerminal(restore, argv);
    expect(code).not.toBe(0);
    expect(err).toContain("nope");
  });
});

describe("--through-log with a corrupt log", () => {
  const keys = Array.from({ length: 60 }, (_, at) => `key${10 + at}`);

  /** Puts the keys over several segments, and flips a bit in the put or in the segment header of `keys[lost]`. */
  async function salvage({
    lost = 50,
    inHeader = false,
    snapshotAt = -1,
    members = [1, 1],
    alsoIn = "",
  }) {
    const store = await Store.create();
    const { disk } = store;
    await store.setMembers(members[0]!);
    for (const [at, key] of keys.entries()) {
      if (at === snapshotAt) await store.snapshot();
      await store.put(key, "v".repeat(300));
    }
    const state = { key: MemberKey.generate(), members: await store.setMembers(members[1]!) };
    await store.close();
    await writeMemberFile(disk.mount(), getMemberFilePath(directory), state);
    const find = (segment: string) => Buffer.from(disk.contents(segment)).indexOf(keys[lost]!);
    const segment = segmentPaths(disk).find((it) => find(it) >= 0)!;
    const offset = inHeader ? 20 : find(segment);
    disk.edit(segment, (contents) => flip(contents, offset));
    if (alsoIn) disk.edit(`${directory}/${alsoIn}`, (contents) => flip(contents, 40));
    return { disk, ...(await run(disk, ["export", directory, file, "--through-log"])) };
  }

  test.each([
    [{ lost: 3 }, 3],
    [{ lost: 50 }, 50],
    [{ lost: 50, snapshotAt: 30 }, 50],
    [{ lost: 3, snapshotAt: 30 }, 60],
    [{ lost: 3, snapshotAt: 30, inHeader: true }, 60],
    [{ lost: 3, snapshotAt: 5 }, 5],
    [{ lost: 20, snapshotAt: 30, alsoIn: "snapshot-3-32" }, 20],
    [{ lost: 3, snapshotAt: 5, inHeader: true }, 5],
  ])("of a sole member with %j exports the first %i writes", async (fault, count) => {
    const { disk, code, err } = await salvage(fault);
    expect(code).toBe(0);
    const { pairs } = readAsDocumented(disk.contents(file));
    expect(pairs.map((pair) => Buffer.from(pair.split("=")[0]!, "hex").toString())).toEqual(
      keys.slice(0, count),
    );
    expect(err).toMatch(/any writes after entry \d+ are lost, even if they were acknowledged/);
    expect(err).not.toContain("--through-log");
    expect((await run(disk, ["verify", directory])).code).toBe(65);
  });

  test.each([
    { members: [3, 3] },
    { members: [1, 3] },
    { members: [3, 1] },
    { members: [1, 3], alsoIn: "member" },
    { lost: 3, inHeader: true },
  ])("is rejected with %j, and no error advises it", async (fault) => {
    const { disk, code, err } = await salvage(fault);
    expect(code).toBe(65);
    expect(err).toContain("can't be salvaged");
    expect(err + (await run(disk, ["export", directory, file])).err).not.toContain("--through-log");
    expect(disk.paths()).not.toContain(file);
  });

  test("is never implied, even for a sole member", async () => {
    const { disk } = await salvage({ snapshotAt: 30 });
    const { code, err } = await run(disk, ["export", directory, `${file}2`]);
    expect(code).toBe(1);
    expect(err).toMatch(/--through-log.*--snapshot-only/);
  });

  test("blames a corrupt identity file, not the membership", async () => {
    const { code, err } = await salvage({ alsoIn: "identity" });
    expect(code).toBe(65);
    expect(err).toContain(`${directory}/identity`);
    expect(err).not.toContain("only member");
  });
});

describe("--through-log of a sole member whose log is compacted", () => {
  test.each([
    ["corrupt", `the snapshot ${directory}/snapshot-3-62 is corrupt`],
    ["missing", "there is no snapshot"],
  ])("names the %s snapshot as the cause", async (fault, cause) => {
    const store = await Store.create();
    const { disk } = store;
    const state = { key: MemberKey.generate(), members: await store.setMembers(1) };
    for (let at = 0; at < 60; at++) await store.put(`key${at}`, "v".repeat(300));
    await store.snapshot();
    await store.compact(62);
    await store.close();
    await writeMemberFile(disk.mount(), getMemberFilePath(directory), state);
    const snapshot = `${directory}/snapshot-3-62`;
    if (fault === "missing") disk.remove(snapshot);
    else disk.edit(snapshot, (contents) => flip(contents, contents.length >> 1));
    const { code, err } = await run(disk, ["export", directory, file, "--through-log"]);
    expect(code).toBe(65);
    expect(err).toContain(`can't be salvaged: its start is lost or compacted, and ${cause}`);
    expect(err).not.toContain("only member");
  });
});

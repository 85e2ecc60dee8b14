/** The identity and first revision of a restored or recovered cluster, and how `mprpc-raft data` treats its directory. */

import { readFile, rm, writeFile } from "node:fs/promises";
import path from "node:path";
import { describe, expect, test } from "vitest";
import { BackupReader } from "../../../cluster/backup/backupReader.js";
import { writeNewCluster, type NewCluster } from "../../../cluster/backup/newCluster.js";
import { getMemberFilePath, readMemberFile } from "../../../cluster/identity/memberFile.js";
import { kvFormat } from "../../../kvserver/backup/kvFormat.js";
import { noRetention } from "../../../kvserver/state/log/entries.js";
import { encodeHeader } from "../../../kvserver/state/snapshotRecords.js";
import { nodeFs } from "../../../lib/files/nodeFs.js";
import type { StorageFs } from "../../../lib/files/storageFs.js";
import { decodeClusterId, EntryType } from "../../../raft/core/clusterVersions.js";
import { encodeMembers } from "../../../raft/core/members.js";
import { WalPersister } from "../../../raft/persister/walPersister.js";
import { save } from "../../raft/persister/support.js";
import { MemoryDisk } from "../../support/memoryDisk.js";
import { tempDir } from "../../support/tempDir.js";
import type { CommandResult } from "../../support/terminal.js";
import { run } from "./support.js";

const ancestor = "0123456789abcdef".repeat(2);
const revoked = "ab".repeat(16);
const storage = { segmentBytes: 65_536 };
const epochMs = Date.UTC(2026, 0, 1);

interface Options {
  readonly fs?: StorageFs;
  readonly directory?: string;
  /** The data's revision. */
  readonly revision?: number;
  readonly nowMs?: number;
}

async function create(options: Options = {}): Promise<NewCluster & { warnings: string[] }> {
  const { fs = new MemoryDisk().mount(), directory = "/data", revision = 5 } = options;
  const counts = { sessionCount: 0, keyCount: 0, leaseCount: 0, changeCount: 0 };
  const clusterVersion = { version: 2, id: decodeClusterId(ancestor) };
  const header = {
    logTimeMs: 0,
    hasAccess: false,
    clusterVersion,
    revision,
    compactedRevision: revision,
    retention: noRetention,
  };
  const seed = {
    nodeId: 0,
    members: [{ id: 0, addresses: [] }],
    nextId: 1,
    revokedCertificates: [revoked],
    format: kvFormat,
    last: { index: 7, term: 2 },
    state: [encodeHeader({ ...header, ...counts })],
  };
  const warnings: string[] = [];
  const warn = (message: string): void => void warnings.push(message);
  const wallClock = (): number => options.nowMs ?? epochMs + 1_000;
  return {
    ...(await writeNewCluster(directory, seed, { fs, wallClock, warn, storage })),
    warnings,
  };
}

test("each restore gets its own cluster ID in the data's lineage", async () => {
  const ids = [ancestor, (await create()).clusterId, (await create()).clusterId];
  expect(new Set(ids).size).toBe(3);
  expect(new Set(ids.map((id) => id.slice(0, 16))).size).toBe(1);
});

describe("the first revision", () => {
  test("depends only on the clock, however recent the backup is", async () => {
    const revision = 249_999;
    expect(await create({ revision })).toMatchObject({ revision: 250_000, warnings: [] });
    expect(await create({ revision, nowMs: epochMs + 1_001 })).toMatchObject({ revision: 250_250 });
  });

  test.each([0, epochMs + 1_000])(
    "exceeds the data's if the clock is behind, at %i",
    async (nowMs) => {
      expect(await create({ revision: 250_000, nowMs })).toMatchObject({
        revision: 1e11 + 250_000,
        warnings: [expect.stringContaining("is behind the data's revision 250000")],
      });
    },
  );

  test("is never too large to be stored exactly", async () => {
    await expect(create({ nowMs: Date.UTC(2098, 0, 1) })).rejects.toThrow("too far in the future");
  });
});

const data = (...argv: string[]): Promise<CommandResult> => run(null, argv, { fs: nodeFs });

async function createDirectory(): Promise<{
  directory: string;
  clusterId: string;
  file: string;
}> {
  const directory = path.join(tempDir(), "node0");
  const { clusterId } = await create({ fs: nodeFs, directory });
  return { directory, clusterId, file: getMemberFilePath(directory) };
}

describe("mprpc-raft data", () => {
  test("shows the cluster ID, and neither prints nor exports a secret", async () => {
    const { directory, clusterId, file } = await createDirectory();
    const { key, members } = (await readMemberFile(nodeFs, file))!;
    const persister = await WalPersister.open(directory, { ...storage, nodeId: 0 });
    const command = encodeMembers({ ...members!, index: 8 });
    await save(persister, { entries: [{ index: 8, term: 2, type: EntryType.members, command }] });
    await persister.close();

    expect((await data("list", directory)).out).toMatch(new RegExp(`^cluster +${clusterId}$`, "m"));
    expect(JSON.parse((await data("list", directory, "--json")).out)).toMatchObject({ clusterId });
    const backup = `${directory}.backup`;
    let text = "";
    for (const [name, ...args] of [
      ["list"],
      ["list", "--json"],
      ["verify", "--json"],
      ["dump"],
      ["dump", "--state"],
      ["export", backup],
    ]) {
      const { code, out, err } = await data(name!, directory, ...args);
      expect(code).toBe(0);
      text += out + err;
    }
    text += await readFile(backup, "latin1");
    expect(text).not.toContain(members!.secrets![0]);
    expect(text).not.toContain(key.export());
  });

  test("export and recover keep the revoked certificates, even without a member file", async () => {
    const { directory, file } = await createDirectory();
    await rm(file);
    for (const args of [[], ["--through-log"]]) {
      await data("export", directory, `${directory}.backup`, "--force", ...args);
      const backup = await BackupReader.open(nodeFs, `${directory}.backup`);
      await backup.close();
      expect(backup.revokedCertificates).toEqual([revoked]);
    }
    const to = tempDir();
    expect(await data("recover", directory, "--to", to, "--yes")).toMatchObject({ code: 0 });
    const recovered = await readMemberFile(nodeFs, getMemberFilePath(path.join(to, "node0")));
    expect(recovered!.members!.revokedCertificates).toEqual([revoked]);
  });

  test.each([
    ["CORRUPT", (file: string) => writeFile(file, "{}\n0\n")],
    ["UNSUPPORTED_FORMAT", (file: string) => writeFile(file, '{"format":99}\n391aaf7e\n')],
    ["MISSING", (file: string) => rm(file)],
    [
      "FOREIGN",
      async (file: string) => writeFile(file, await readFile((await createDirectory()).file)),
    ],
  ])("verify reports a member file that is %s", async (code, spoil) => {
    const { directory, file } = await createDirectory();
    await spoil(file);
    const verified = await data("verify", directory, "--json");
    expect(verified.code).toBe(65);
    expect(JSON.parse(verified.out)).toMatchObject({
      startable: false,
      corruptions: [{ code, file }],
    });
  });
});

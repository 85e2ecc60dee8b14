/** The cluster version of a restored or recovered store. */

import { existsSync } from "node:fs";
import path from "node:path";
import { describe, expect, test } from "vitest";
import { command as restore } from "../../../cli/restore.js";
import { createCluster } from "../../../cluster/identity/bootstrap.js";
import { getMemberFilePath, writeMemberFile } from "../../../cluster/identity/memberFile.js";
import { knownVersion } from "../../../cluster/knownVersion.js";
import { nodeFs } from "../../../lib/files/nodeFs.js";
import { decodeClusterId, versionEntry } from "../../../raft/core/clusterVersions.js";
import { firstMembers } from "../../../raft/core/members.js";
import { MemberKey } from "../../../raft/handshake/memberKey.js";
import { WalPersister } from "../../../raft/persister/walPersister.js";
import { save } from "../../raft/persister/support.js";
import { startNodes } from "../../support/fixtures.js";
import { tempDir } from "../../support/tempDir.js";
import { runInTerminal, type CommandResult } from "../../support/terminal.js";
import { run } from "./support.js";

const unknownVersion = knownVersion + 1;
const rejection = {
  code: 65,
  err: expect.stringContaining(`cluster version ${unknownVersion}, but this binary supports only`),
};

/** Writes the directory of a node whose log has raised the cluster version to `version`. */
async function createDirectory(version: number, application = "kv"): Promise<string> {
  const directory = path.join(tempDir(), "node0");
  const members = createCluster(firstMembers([{ id: 0, addresses: ["old:7000"] }]));
  const entries = [versionEntry(1, 1, { version, id: decodeClusterId(members.clusterId) })];
  const options = { nodeId: 0, segmentBytes: 65_536, newNodeVotes: true };
  const persister = await WalPersister.open(directory, options);
  await save(persister, { hardState: { term: 1, votedFor: 0 }, entries });
  await persister.close();
  const member = { key: MemberKey.generate(), members, application };
  await writeMemberFile(nodeFs, getMemberFilePath(directory), member);
  return directory;
}

async function restoreFrom(directory: string, dataDir: string): Promise<CommandResult> {
  const file = path.join(tempDir(), "backup");
  const exported = await run(null, ["export", directory, file, "--through-log"], { fs: nodeFs });
  expect(exported).toMatchObject({ code: 0 });
  return runInTerminal(restore, [file, "--peers", "none", "--data-dir", dataDir]);
}

function recoverFrom(directory: string, dataDir: string): Promise<CommandResult> {
  return run(null, ["recover", directory, "--to", dataDir, "--yes"], { fs: nodeFs });
}

async function readVersion(dataDir?: string): Promise<number | undefined> {
  const cluster = await startNodes(1, {}, dataDir === undefined ? {} : { dataDir });
  const clerk = cluster.clerk();
  await clerk.put("a", "1");
  return (await clerk.status())[0]!.status?.clusterVersion;
}

test("a new store starts at the highest version", async () => {
  expect(await readVersion()).toBe(knownVersion);
});

describe.each([
  ["restore", restoreFrom],
  ["data recover", recoverFrom],
])("%s", (_, createFrom) => {
  test.each([2, 3])("keeps version %i", async (version) => {
    const dataDir = tempDir();
    expect(await createFrom(await createDirectory(version), dataDir)).toMatchObject({ code: 0 });
    expect(await readVersion(dataDir)).toBe(version);
  });

  test("rejects an unknown version, and creates nothing", async () => {
    const dataDir = path.join(tempDir(), "new");
    const directory = await createDirectory(unknownVersion);
    expect(await createFrom(directory, dataDir)).toMatchObject(rejection);
    expect(existsSync(dataDir)).toBe(false);
  });
});

test("data recover also rejects a custom state machine of an unknown version", async () => {
  const dataDir = path.join(tempDir(), "new");
  const directory = await createDirectory(unknownVersion, "custom:letters");
  expect(await recoverFrom(directory, dataDir)).toMatchObject(rejection);
  expect(existsSync(dataDir)).toBe(false);
});

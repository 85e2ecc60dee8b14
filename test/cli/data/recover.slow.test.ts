/** Runs `mprpc-raft data recover`, which creates a new cluster after a permanent loss of quorum. */

import { cp, readdir, rename, truncate } from "node:fs/promises";
import path from "node:path";
import { beforeAll, describe, expect, test } from "vitest";
import { nodeFs } from "../../../lib/files/nodeFs.js";
import { KeyValueMethods } from "../../../proto/index.js";
import { OperationKind, Outcome, type KvEntry } from "../../../proto/keyValue.js";
import { watchMethod } from "../../../proto/keyValueCodecs.js";
import { EntryType } from "../../../raft/core/clusterVersions.js";
import { encodeMembers, firstMembers } from "../../../raft/core/members.js";
import { WalPersister } from "../../../raft/persister/walPersister.js";
import { callServerStream } from "../../../rpc/messageStream.js";
import { run } from "../../cluster/backup/support.js";
import { save } from "../../raft/persister/support.js";
import { bytes } from "../../support/bytes.js";
import { eventually } from "../../support/eventually.js";
import { startNodes } from "../../support/fixtures.js";
import { shareTempDir, tempDir } from "../../support/tempDir.js";
import type { CommandResult } from "../../support/terminal.js";

const recover = (args: readonly string[], answers: string[] = []): Promise<CommandResult> =>
  run(null, ["recover", ...args], { fs: nodeFs, answers });

test("the new cluster has all data from the newest directory, and higher revisions", async () => {
  const cluster = await startNodes(3);
  const directoryOf = (id: number): string => path.join(cluster.dataDir, `node${id}`);
  const clientId = bytes("client");
  const hourMs = 3_600_000;
  const lease = bytes("lease");
  await cluster.call(KeyValueMethods.OpenSession, { client_id: clientId });
  await cluster.write({ operations: [{ kind: OperationKind.grant, lease, ttlMs: hourMs }] });
  const add = {
    clientId,
    requestId: 1,
    operations: [{ kind: OperationKind.add, key: bytes("count"), number: 1 }],
  };
  const counted = await cluster.write(add);
  const lost = await cluster.follower();
  await cluster.stop(lost);
  await cluster.write({ operations: [{ key: bytes("leased"), lease }] });
  const { revision } = await cluster.write({
    operations: [{ key: bytes("count"), value: bytes("5") }],
  });
  await cluster.stopAll();

  // The node that was stopped first has the less up-to-date log.
  const [left, other] = [0, 1, 2].filter((id) => id !== lost) as [number, number];
  const dataDir = path.join(cluster.dataDir, "new");
  const copy = path.join(cluster.dataDir, "copy");
  await cp(directoryOf(left), copy, { recursive: true });
  const { code, out, err } = await recover([directoryOf(lost), copy, "--to", dataDir, "--yes"]);
  expect(err).toBe("");
  expect(code).toBe(0);
  expect(out).toMatch(new RegExp(`${copy} +${left} +\\d+ of term \\d+ +the newest log\n`));
  expect(await readdir(dataDir)).toEqual(["joined", `node${left}`]);

  await cluster.startIn(dataDir, left);
  await eventually("the new cluster", async () => cluster.node(left).raft.getState().isLeader);
  expect(cluster.node(left).raft.members.members).toMatchObject([{ id: left, role: "voter" }]);
  const entryOf = async (key: string): Promise<KvEntry> =>
    (await cluster.read({ reads: [{ key: bytes(key) }] }, left)).results[0]!.entries[0]!;
  expect(await entryOf("count")).toMatchObject({ value: bytes("5"), modRevision: revision });
  expect(await entryOf("leased")).toMatchObject({ lease });
  const retried = await cluster.write(add, left);
  expect(retried).toEqual(counted);
  // The lost nodes may have reached higher revisions, which must not be reused for different data.
  const lostRevision = { reads: [{ key: bytes("count") }], revision: revision + 1 };
  expect(await cluster.read(lostRevision, left)).toMatchObject({ outcome: Outcome.compacted });
  const resumed = { ranges: [{ key: bytes("count") }], from: revision + 2 };
  const watch = callServerStream(cluster.channel(left), watchMethod, resumed);
  expect((await watch.next()).value).toMatchObject({ outcome: Outcome.compacted });
  const next = await cluster.write({ operations: [{ key: bytes("new") }] }, left);
  expect(next.revision).toBeGreaterThan(revision + 1e9);

  // The old node can neither join nor disrupt the new cluster.
  const before = cluster.node(left).raft.getState();
  await cluster.start(other);
  await cluster.write({ operations: [{ key: bytes("new") }] }, left);
  expect(cluster.node(left).raft.getState()).toEqual(before);
  expect(cluster.node(other).raft.status().leader).toBe(-1);

  await cluster.stopAll();
  const both = [directoryOf(other), path.join(dataDir, `node${left}`)];
  const mixed = await recover([...both, "--to", path.join(cluster.dataDir, "mixed"), "--yes"]);
  expect(mixed.code).toBe(1);
  expect(mixed.err).toContain("the directories belong to different clusters");
});

const recoverFrom = (...directories: string[]) =>
  recover([...directories, "--to", tempDir(), "--yes"]);

test.each([1, 2])("a copy that was started %i times on its own is rejected", async (starts) => {
  const cluster = await startNodes(1);
  const [original, copies] = [path.join(cluster.dataDir, "node0"), tempDir()];
  const copy = path.join(copies, "node0");
  await cluster.write({ operations: [{ key: bytes("old") }] });
  await cluster.stopAll();
  await cp(original, copy, { recursive: true });
  await cluster.start(0);
  await cluster.write({ operations: [{ key: bytes("new") }] });
  await cluster.stopAll();
  // A copy that is merely old contradicts nothing.
  expect(await recoverFrom(copy, original)).toMatchObject({ code: 0 });

  for (let start = 0; start < starts; start++) {
    await cluster.startIn(copies, 0);
    await cluster.write({ operations: [{ key: bytes("forked") }] });
    await cluster.stopAll();
  }
  const { code, out, err } = await recoverFrom(copy, original);
  expect(code).toBe(1);
  expect(out).not.toContain("No acknowledged write is missing");
  for (const text of ["different histories", copy, original]) expect(err).toContain(text);
  expect(await recoverFrom(original)).toMatchObject({ code: 0 });
});

/** Writes a log with one entry for each of `terms`. The first is a membership of `voters`. */
async function writeLog(nodeId: number, voters: number[], terms: number[], committed = 0) {
  const directory = path.join(tempDir(), `node${nodeId}`);
  const record = { ...firstMembers(voters.map((id) => ({ id, addresses: [] }))), index: 1 };
  const entries = terms.map((term, at) => ({
    index: at + 1,
    term,
    command: at === 0 ? encodeMembers(record) : new Uint8Array(0),
    ...(at === 0 && { type: EntryType.members }),
  }));
  const persister = await WalPersister.open(directory, { nodeId, newNodeVotes: true });
  await save(persister, { hardState: { term: terms.at(-1)!, votedFor: -1 }, entries });
  if (committed > 0) persister.saveCommitHint({ index: committed, term: terms[committed - 1]! });
  await persister.close();
  return directory;
}

describe("a log with entries that the newest log lacks", () => {
  test.each([
    ["accepted if they are uncommitted", [0, 1, 2], 1, [1, 2], false],
    ["rejected if they are committed", [0, 1, 2], 3, [1, 2], true],
    ["rejected if others have replaced them after their commit", [0, 1, 2], 3, [1, 2, 2, 2], true],
    ["rejected for a sole voter, whatever its commit hint", [0], 0, [1, 2], true],
  ])("is %s", async (_, voters, committed, newestTerms, isRejected) => {
    const older = await writeLog(0, voters, [1, 1, 1], committed);
    const newest = await writeLog(voters.at(-1)!, voters, newestTerms);
    const { err } = await recover([older, newest, "--to", tempDir()], ["no"]);
    expect(err).toContain(isRejected ? "different histories" : "canceled");
  });
});

describe("the data loss report", () => {
  const directory = shareTempDir();
  beforeAll(async () => {
    const ends = [
      [0, 3, 1],
      [1, 9, 1],
      [2, 4, 2],
      [3, 5, 2],
    ] as const;
    for (const [id, lastIndex, term] of ends) await write(id, lastIndex, term);
    await truncate(path.join(directory, "node1", "identity"), 10);
  });

  /** Writes a log that starts with a membership record: 0, 1 and 2 are voters, and 3 is a learner. */
  async function write(nodeId: number, lastIndex: number, term: number): Promise<void> {
    const voters = firstMembers([0, 1, 2].map((id) => ({ id, addresses: [`host${id}:7000`] })));
    const learner = { id: 3, role: "learner", addresses: [] } as const;
    const record = { ...voters, index: 1, members: [...voters.members, learner], nextId: 4 };
    const entries = Array.from({ length: lastIndex }, (_, at) => ({
      index: at + 1,
      term,
      command: at === 0 ? encodeMembers(record) : new Uint8Array(0),
      ...(at === 0 && { type: EntryType.members }),
    }));
    const persister = await WalPersister.open(path.join(directory, `node${nodeId}`), {
      nodeId,
      newNodeVotes: true,
    });
    await save(persister, { hardState: { term, votedFor: -1 }, entries });
    await persister.close();
  }

  test.each([
    [
      [0, 1],
      0,
      "Acknowledged writes may be missing: any after entry 3 that were stored only on nodes 1, 2.",
    ],
    [
      [0, 3],
      3,
      "Acknowledged writes may be missing: any after entry 5 that were stored only on nodes 1, 2.",
    ],
    [
      [0, 3, 2],
      3,
      "No acknowledged write is missing: these directories include a majority of the voters 0, 1, 2.",
    ],
  ])("with the directories of %j, node %i has the newest log", async (ids, newest, verdict) => {
    const to = path.join(directory, "new");
    const directories = ids.map((id) => path.join(directory, `node${id}`));
    const { code, out, err } = await recover([...directories, "--to", to], ["no"]);
    expect({ code, err }).toMatchObject({
      code: 1,
      err: expect.stringContaining("no cluster was created") as string,
    });
    expect(out).toContain(verdict);
    expect(out).toMatch(new RegExp(`node${newest} +${newest} .* the newest log\n`));
    expect(await readdir(directory)).toEqual(["node0", "node1", "node2", "node3"]);
  });

  test("does not count a quarantined directory toward the majority", async () => {
    const quarantined = path.join(directory, "node2.broken-20260101");
    await rename(path.join(directory, "node2"), quarantined);
    const directories = [path.join(directory, "node0"), quarantined];
    const { out } = await recover([...directories, "--to", path.join(directory, "new")], ["no"]);
    await rename(quarantined, path.join(directory, "node2"));
    expect(out).toContain("Acknowledged writes may be missing");
  });

  test("creates nothing from corrupt directories or in a non-empty target", async () => {
    const corrupted = await recover([
      path.join(directory, "node1"),
      "--to",
      path.join(directory, "new"),
    ]);
    expect(corrupted).toMatchObject({ code: 1 });
    expect(corrupted.err).toContain("no usable data directory");
    expect(corrupted.out).toMatch(/node1 +\? +- +.*identity/);
    const used = await recover([path.join(directory, "node0"), "--to", directory, "--yes"]);
    expect(used.err).toContain("is not empty");
  });
});

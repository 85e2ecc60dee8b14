/** Node 0 has created a cluster and was cut off, so nodes 1 and 2 have created another one with `--new-cluster`. */

import { rm } from "node:fs/promises";
import path from "node:path";
import { expect, it } from "vitest";
import { Clerk } from "../../../clerk/index.js";
import { createCluster, withIdentities } from "../../../cluster/identity/bootstrap.js";
import { getMemberFilePath, writeMemberFile } from "../../../cluster/identity/memberFile.js";
import { readMemberState } from "../../../cluster/identity/quarantine.js";
import { createBootstrap } from "../../../cluster/node/nodeBootstrap.js";
import { formatConfigFile, MprpcConfig } from "../../../config/mprpcConfig.js";
import { defaultSettings } from "../../../embed/testing/localCluster.js";
import { startKvNode } from "../../../kvserver/kvNode.js";
import { readSettings } from "../../../kvserver/settings.js";
import { nodeFs } from "../../../lib/files/nodeFs.js";
import { silentLogger } from "../../../lib/logger.js";
import type { Members } from "../../../raft/core/index.js";
import { WalPersister } from "../../../raft/persister/index.js";
import { eventually } from "../../support/eventually.js";
import { closeAfterTest } from "../../support/fixtures.js";
import { freePorts } from "../../support/freePorts.js";
import { tempDir } from "../../support/tempDir.js";

const adviceToDelete = /holds no data.*delete the subdirectory node0 /;
const adviceToChoose = /Histories can't be merged/;

async function planCluster() {
  const dataDir = tempDir();
  const directory = path.join(dataDir, "node0");
  const nodes = (await freePorts(3)).map((port) => ({ host: "127.0.0.1", port }));
  const lines = Object.entries(defaultSettings).map(([key, value]) => `${key}=${value}\n`);
  const config = MprpcConfig.parse(formatConfigFile(nodes) + lines.join(""), "nodes.conf");
  const start = async (id: number) => {
    const node = await startKvNode({
      bootstrap: createBootstrap(config, id),
      dataDir,
      newNode: "newCluster",
      settings: readSettings(config),
      log: silentLogger,
      version: "",
    });
    closeAfterTest({ close: () => node.stop() });
    return node;
  };
  const startAndWrite = async (...ids: number[]) => {
    const running = await Promise.all(ids.map(start));
    const clerk = closeAfterTest(new Clerk(ids.map((id) => nodes[id]!)));
    await clerk.put("x", "kept");
    await clerk.close();
    return running;
  };
  const editMembers = async (edit: (members: Members) => Members): Promise<void> => {
    const state = (await readMemberState(directory))!;
    const self = { id: 0, publicKey: state.key.publicKey, certificateId: undefined };
    const members = state.members ?? withIdentities(createBootstrap(config, 0).members, [self]);
    await writeMemberFile(nodeFs, getMemberFilePath(directory), {
      ...state,
      members: edit(members),
    });
  };
  return { dataDir, directory, start, startAndWrite, editMembers };
}

/** Leaves the directory of a founder that stopped right after it had stored its cluster. */
async function abandonFounder(index = 0) {
  const cluster = await planCluster();
  await (await cluster.start(0)).stop();
  await cluster.editMembers((members) => ({ ...createCluster(members), index }));
  return { ...cluster, others: await cluster.startAndWrite(1, 2) };
}

/** Starts node 0 before the others, and returns the error with which it stops. */
async function failWhileRunning(
  { start }: Awaited<ReturnType<typeof planCluster>>,
  others: readonly { stop(): Promise<void> }[],
): Promise<Error> {
  await Promise.all(others.map((node) => node.stop()));
  const founder = await start(0);
  const failure = new Promise<Error>((resolve) => (founder.onFailure = resolve));
  await Promise.all([1, 2].map(start));
  return failure;
}

it("tells a founder with an empty log to delete its directory, after which it joins", async () => {
  const { directory, start } = await abandonFounder();
  await expect(start(0)).rejects.toMatchObject({
    code: "SPLIT_BRAIN",
    message: expect.stringMatching(adviceToDelete),
  });
  await rm(directory, { recursive: true });
  const { raft } = await start(0);
  await eventually("its vote", async () => raft.status().commitIndex > 0 && !raft.isJoining);
});

it("gives the same advice to a running founder that reaches the others again", async () => {
  const cluster = await abandonFounder();
  expect((await failWhileRunning(cluster, cluster.others)).message).toMatch(adviceToDelete);
});

it("does not give it to an empty member of a cluster that has committed entries", async () => {
  const cluster = await abandonFounder(5);
  await expect(cluster.start(0)).rejects.toThrow(adviceToChoose);
  expect((await failWhileRunning(cluster, cluster.others)).message).toMatch(adviceToChoose);
});

it("does not give it to a founder whose log has entries", async () => {
  const cluster = await planCluster();
  const first = await cluster.startAndWrite(0, 1);
  await Promise.all(first.map((node) => node.stop()));
  // The member file can lag behind the log.
  await cluster.editMembers((members) => ({ ...members, index: 0 }));
  await rm(path.join(cluster.dataDir, "node1"), { recursive: true });
  const others = await cluster.startAndWrite(1, 2);
  await expect(cluster.start(0)).rejects.toThrow(adviceToChoose);
  expect((await failWhileRunning(cluster, others)).message).toMatch(adviceToChoose);
});

it("does not give it to a running founder with an uncommitted entry", async () => {
  const cluster = await abandonFounder();
  const persister = await WalPersister.open(cluster.directory, { nodeId: 0 });
  const entries = [{ index: 1, term: 1, command: new Uint8Array() }];
  await new Promise<void>((resolve) =>
    persister.save({ hardState: { term: 1, votedFor: 0 }, entries }, resolve),
  );
  await persister.close();
  expect((await failWhileRunning(cluster, cluster.others)).message).toMatch(adviceToChoose);
});

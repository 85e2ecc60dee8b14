/** `mprpc restore`: creates a new cluster from a backup. See docs/guides/backup.md. */
import path from "node:path";
import { MprpcConfig } from "../../config/index.js";
import { withFile } from "../../raft/persister/disk/storageFs.js";
import { createBootstrap } from "../node/nodeBootstrap.js";
import { isQuarantined } from "../node/quarantine.js";
import { readSettings, type Settings } from "../../kvserver/settings.js";
import { SnapshotFormatError } from "../../kvserver/state/snapshotRecords.js";
import { BackupError, backupHeaderBytes } from "./backupFormat.js";
import { BackupReader } from "./backupReader.js";
import { DataError, type DataContext } from "./context.js";
import type { NewCluster } from "./newCluster.js";
import { checkEmptyDirectory, createNodeDirectory } from "./newDirectory.js";
import { ProgressBar } from "./progress.js";

export interface RestoreCommand {
  readonly file: string;
  readonly configPath: string;
  readonly dataDir: string;
}

export async function restore(command: RestoreCommand, context: DataContext): Promise<void> {
  const { configPath, dataDir } = command;
  const config = MprpcConfig.loadFile(configPath);
  config.requireNode(0);
  const settings = readSettings(config, context.env);
  if (settings.replica.commandCodec === "boost") {
    const why = "a restore creates a native cluster, which C++ nodes can't join";
    throw new DataError(`${why}: remove the setting commandCodec=boost`);
  }
  // A node with old data would stay in the old cluster.
  for (const { id } of config.nodes) {
    const directory = path.join(dataDir, `node${id}`);
    await checkEmptyDirectory(directory);
    if (await isQuarantined(directory))
      throw new DataError(`${directory}.rebuilding belongs to the old cluster: move it away first`);
  }
  const cluster = await restoreFirstNode(command, config, settings, context);
  await context.writeOut(describeNextSteps(command, config, settings, cluster));
}

async function restoreFirstNode(
  { file, dataDir }: RestoreCommand,
  config: MprpcConfig,
  { storage }: Settings,
  context: DataContext,
): Promise<NewCluster> {
  const size = await withFile(context.fs, file, "read", (opened) => opened.size());
  const progress = new ProgressBar(context, "restore", size);
  const backup = await BackupReader.open(progress.watch(context.fs), file);
  try {
    const { members, nextId } = createBootstrap(config, 0).members;
    const { header, revokedCertificates } = backup;
    const data = { revokedCertificates, last: header.meta, state: backup.payloads() };
    return await createNodeDirectory(
      dataDir,
      { nodeId: 0, members, nextId, ...data },
      context,
      storage,
    );
  } catch (error) {
    if (!(error instanceof SnapshotFormatError)) throw error;
    throw new BackupError(error.message, file, backupHeaderBytes);
  } finally {
    progress.clear();
    await backup.close();
  }
}

function describeNextSteps(
  { configPath, dataDir }: RestoreCommand,
  { nodes }: MprpcConfig,
  { node }: Settings,
  { clusterId, revision }: NewCluster,
): string {
  const start = `mprpc server -f ${configPath} --data-dir ${dataDir}`;
  const steps = [
    "Stop all nodes of the old cluster, and move their data directories away on every machine.\n" +
      "   A node with its old directory remains a member of the old cluster.",
  ];
  steps.push(`With certificates, run "mprpc cert revoke" for each old node that will not return.`);
  if (node.clusterId) steps.push(`Set clusterId=${clusterId} for all nodes and clients.`);
  if (nodes.length === 1) steps.push(`Start the node: ${start}`);
  else
    steps.push(
      "Start node 0 and then the other nodes as usual, without --new-cluster. They copy the data from node 0,\n" +
        `   so don't restore them. To run all nodes on this machine: ${start}`,
    );
  const list = steps.map((step, at) => `${at + 1}. ${step}\n`).join("");
  const directory = path.join(dataDir, "node0");
  return `Restored ${directory} as node 0 of the new cluster ${clusterId}, at revision ${revision}.\n${list}`;
}

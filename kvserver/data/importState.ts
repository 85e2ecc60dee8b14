/**
 * `mprpc data import`: creates the data directories of a new cluster from a backup. docs/guides/backup.md explains why
 * this is safe.
 */
import { MprpcConfig } from "../../config/index.js";
import { readSettings } from "../settings.js";
import { isPortOpen } from "./portProbe.js";
import { firstVersion, nativeVersion } from "../../raft/core/clusterVersions.js";
import type { SnapshotMeta } from "../../raft/core/types.js";
import type { WalPersisterOptions } from "../../raft/persister/walPersister.js";
import { withFile } from "../../raft/persister/disk/storageFs.js";
import { SnapshotFormatError } from "../state/snapshotRecords.js";
import { StateParser } from "../state/stateParser.js";
import { BackupError, backupHeaderBytes } from "./backupFormat.js";
import { BackupReader } from "./backupReader.js";
import {
  computeLogStart,
  moveWhenWritten,
  checkEmptyDirectory,
  newDirectory,
  revisionAfter,
  writeDirectory,
  type NewDirectory,
} from "./newDirectory.js";
import { ProgressBar } from "./progress.js";
import { withoutHistory } from "./readState.js";
import { DataError, type DataContext } from "./context.js";

export interface ImportCommand {
  readonly file: string;
  readonly configPath: string;
  /** Null to import for every node in the config file. */
  readonly nodeId: number | null;
  readonly dataDir: string;
}

/** Resolves to the exit code. */
export async function importState(command: ImportCommand, context: DataContext): Promise<number> {
  const config = MprpcConfig.loadFile(command.configPath);
  const { storage, kv } = readSettings(config, context.env);
  if (command.nodeId !== null) config.requireNode(command.nodeId);
  const ids = command.nodeId === null ? config.nodes.map(({ id }) => id) : [command.nodeId];
  const targets = ids.map((id) => newDirectory(command.dataDir, id));
  for (const { directory } of targets) await checkEmptyDirectory(directory);
  if (command.nodeId !== null) await checkPeersStopped(command.nodeId, config);
  if (kv.commandCodec === "boost") {
    const why = "C++ nodes can't load a snapshot";
    context.writeErr(`mprpc: ${why}, so none can join this cluster\n`);
  }
  // The history ID is left unset. The first leader picks a random one, so two restores of one backup differ.
  const clusterVersion = { ...firstVersion, version: nativeVersion };
  const mode = kv.commandCodec === "boost" ? {} : { clusterVersion };
  const beginnings = await moveWhenWritten(targets, (target) =>
    importNode(command.file, target, mode, storage, context),
  );
  for (const [at, { directory }] of targets.entries()) {
    const { index, term } = beginnings[at]!;
    await context.writeOut(`${directory}: log starts after entry ${index} of term ${term}\n`);
  }
  return 0;
}

/**
 * A restored node's log is ahead of any running cluster's, so the node would win the election and overwrite the live
 * data with the backup.
 */
async function checkPeersStopped(id: number, { nodes }: MprpcConfig): Promise<void> {
  const others = nodes.filter((node) => node.id !== id);
  const isListening = await Promise.all(others.map(({ host, port }) => isPortOpen(host, port)));
  const running = others.find((_, at) => isListening[at]);
  if (running === undefined) return;
  throw new DataError(
    `node ${running.id} is running, but a restore creates a new cluster: stop all nodes first. ` +
      `If only node ${id} has lost its data, start it with --rebuild to copy the data from its peers`,
  );
}

async function importNode(
  file: string,
  target: NewDirectory,
  mode: Pick<SnapshotMeta, "clusterVersion">,
  storage: Partial<WalPersisterOptions>,
  context: DataContext,
): Promise<SnapshotMeta> {
  const size = await withFile(context.fs, file, "read", (opened) => opened.size());
  const progress = new ProgressBar(context, `node ${target.id}`, size);
  const backup = await BackupReader.open(progress.watch(context.fs), file);
  try {
    const beginning = computeLogStart(backup.header.meta, backup.trailer.digest);
    await writeDirectory(target, { ...beginning, ...mode }, readBackupState(backup, file), storage);
    return beginning;
  } finally {
    progress.clear();
    await backup.close();
  }
}

/**
 * Yields the backup's state, with its revision bumped past any that the old cluster's clients may have seen.
 *
 * The new cluster's first log entry sets the cluster version and a new history ID.
 */
async function* readBackupState(
  backup: BackupReader,
  file: string,
): AsyncGenerator<Uint8Array, void, undefined> {
  const revision = revisionAfter(backup.header.revision);
  const beginning = { clusterVersion: firstVersion, revision, floor: revision };
  let state: Uint8Array[] = [];
  const visitor = withoutHistory(
    (header) => ({ ...header, ...beginning }),
    (record) => state.push(record),
  );
  const parser = new StateParser(visitor);
  let at = backupHeaderBytes;
  try {
    for await (const payload of backup.payloads()) {
      parser.push(payload);
      at += payload.length;
      yield Buffer.concat(state);
      state = [];
    }
    parser.finish();
  } catch (error) {
    if (!(error instanceof SnapshotFormatError)) throw error;
    throw new BackupError(error.message, file, at);
  }
  yield Buffer.concat(state);
}

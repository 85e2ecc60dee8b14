/** `mprpc-raft restore`: creates a new cluster from a backup. See docs/guides/backup.md. */
import type { StorageOptions } from "../../raft/persister/options.js";
import type { DataContext } from "./dataContext.js";
import {
  type ClusterSeed,
  type NewCluster,
  checkUnusedDataDir,
  createNodeDirectory,
} from "./newCluster.js";
import type { StateFormat } from "../stateFormat.js";
import { withFile } from "../../lib/storageFs.js";
import { SnapshotFormatError } from "../rawStateMachine.js";
import { BackupError, backupHeaderBytes } from "./backupFormat.js";
import { BackupReader } from "./backupReader.js";
import { selectFormat } from "./opaqueFormat.js";
import { ProgressBar } from "./progressBar.js";

export interface RestoreCommand {
  readonly file: string;
  readonly dataDir: string;
  /** The members of the new cluster, with consecutive IDs from 0. Only node 0 is written. */
  readonly members: ClusterSeed["members"];
  readonly storage?: Partial<StorageOptions>;
}

/** @param builtIn the format of any backup that is not a custom state machine's. */
export async function restore(
  { file, dataDir, members, storage }: RestoreCommand,
  builtIn: StateFormat,
  context: DataContext,
): Promise<NewCluster> {
  await checkUnusedDataDir(dataDir);
  return readBackup(file, "restore", builtIn, context, (backup, format) => {
    const { header, revokedCertificates } = backup;
    const data = { revokedCertificates, format, last: header.meta, state: backup.payloads() };
    const seed = { nodeId: 0, members, nextId: members.length, ...data };
    return createNodeDirectory(dataDir, seed, context, storage);
  });
}

/**
 * Calls `read` with an open backup file and the format of its state, and shows the progress under `label`.
 * @param builtIn the format of any backup that is not a custom state machine's.
 * @throws BackupError if the file is not a backup, or if it or its state is corrupt.
 */
export async function readBackup<Result>(
  file: string,
  label: string,
  builtIn: StateFormat,
  context: DataContext,
  read: (backup: BackupReader, format: StateFormat) => Promise<Result>,
): Promise<Result> {
  const size = await withFile(context.fs, file, "read", (opened) => opened.size());
  const progress = new ProgressBar(context, label, size);
  const backup = await BackupReader.open(progress.watch(context.fs), file);
  try {
    const { value: first } = await backup.payloads().next();
    return await read(backup, first === undefined ? builtIn : selectFormat(first, builtIn));
  } catch (error) {
    if (!(error instanceof SnapshotFormatError)) throw error;
    throw new BackupError(error.message, file, backupHeaderBytes);
  } finally {
    progress.clear();
    await backup.close();
  }
}

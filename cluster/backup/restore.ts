/** `mprpc restore`: creates a new cluster from a backup. See docs/guides/backup.md. */
import path from "node:path";
import { withFile } from "../../raft/persister/disk/storageFs.js";
import type { StorageOptions } from "../../raft/persister/options.js";
import { isQuarantined } from "../storage/quarantine.js";
import { SnapshotFormatError } from "../replica/snapshotFormatError.js";
import { BackupError, backupHeaderBytes } from "./backupFormat.js";
import { BackupReader } from "./backupReader.js";
import { DataError, type DataContext } from "./context.js";
import type { ClusterSeed, NewCluster } from "./newCluster.js";
import { checkEmptyDirectory, createNodeDirectory } from "./newDirectory.js";
import { selectFormat } from "./opaqueFormat.js";
import { ProgressBar } from "./progress.js";
import type { StateFormat } from "./stateFormat.js";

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
  // A node with old data would stay in the old cluster.
  for (const { id } of members) {
    const directory = path.join(dataDir, `node${id}`);
    await checkEmptyDirectory(directory);
    if (await isQuarantined(directory))
      throw new DataError(`${directory}.rebuilding belongs to the old cluster: move it away first`);
  }
  const size = await withFile(context.fs, file, "read", (opened) => opened.size());
  const progress = new ProgressBar(context, "restore", size);
  const backup = await BackupReader.open(progress.watch(context.fs), file);
  try {
    const { header, revokedCertificates } = backup;
    const { value: first } = await backup.payloads().next();
    const format = first === undefined ? builtIn : selectFormat(first, builtIn);
    const data = { revokedCertificates, format, last: header.meta, state: backup.payloads() };
    const seed = { nodeId: 0, members, nextId: members.length, ...data };
    return await createNodeDirectory(dataDir, seed, context, storage);
  } catch (error) {
    if (!(error instanceof SnapshotFormatError)) throw error;
    throw new BackupError(error.message, file, backupHeaderBytes);
  } finally {
    progress.clear();
    await backup.close();
  }
}

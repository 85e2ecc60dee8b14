/** `mprpc restore`: creates a new cluster from a backup. See docs/guides/backup.md. */
import path from "node:path";
import type { StorageOptions } from "../../raft/persister/options.js";
import { isQuarantined } from "../identity/quarantine.js";
import { DataError, type DataContext } from "./dataContext.js";
import type { ClusterSeed, NewCluster } from "./newCluster.js";
import { checkEmptyDirectory, createNodeDirectory } from "./newDirectory.js";
import { readBackup } from "./readBackup.js";
import type { StateFormat } from "../stateFormat.js";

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
  return readBackup(file, "restore", builtIn, context, (backup, format) => {
    const { header, revokedCertificates } = backup;
    const data = { revokedCertificates, format, last: header.meta, state: backup.payloads() };
    const seed = { nodeId: 0, members, nextId: members.length, ...data };
    return createNodeDirectory(dataDir, seed, context, storage);
  });
}

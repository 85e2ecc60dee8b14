import { StateDivergedError } from "../service/stateChecks.js";
import path from "node:path";
import { exitCodes } from "../../lib/commandLine.js";
import { UnknownVersionError } from "../../raft/core/clusterVersions.js";
import type { Members } from "../../raft/core/members.js";
import { StorageError, type StorageErrorCode } from "../../raft/persister/disk/storageError.js";

/** This node was removed from the cluster. */
export class RemovedError extends Error {
  override readonly name = "RemovedError";

  constructor(node: number, dataDir: string) {
    const directory = path.join(dataDir, `node${node}`);
    super(
      `node ${node} was removed from the cluster: its data directory ${directory} can be deleted. To use the machine again, join as a new node: mprpc server --join`,
    );
  }
}

/** This node bootstrapped a new cluster by mistake: it lost its data, and its config file lists no other node. */
export class DataLostError extends Error {
  override readonly name = "DataLostError";

  constructor(node: number, dataDir: string, { members }: Members) {
    const address = members.find(({ id }) => id !== node)?.addresses[0] ?? "HOST:PORT";
    const directory = path.join(dataDir, `node${node}`);
    super(
      `node ${node} has lost its data, but its cluster still exists on other nodes: delete ${directory}, ` +
        `and rejoin with "mprpc server --join ${address} --replace ${node}". ` +
        "If you restored a backup to replace this cluster, stop the other nodes permanently instead",
    );
  }
}

const exitCodeByStorageError: Readonly<Record<StorageErrorCode, number>> = {
  LOCKED: exitCodes.directory,
  UNUSABLE: exitCodes.directory,
  WRONG_NODE: exitCodes.directory,
  CORRUPT: exitCodes.corrupt,
  MISSING: exitCodes.corrupt,
  FOREIGN: exitCodes.corrupt,
  UNSUPPORTED_FORMAT: exitCodes.corrupt,
  DISK_FULL: exitCodes.diskFull,
  IO: exitCodes.diskFailed,
  CLOSED: exitCodes.internalError,
  MISUSE: exitCodes.internalError,
};

/** Maps an error to an exit code that tells a process supervisor whether a restart can help. */
export function storageExitCode(error: unknown, otherwise: number = exitCodes.failed): number {
  const isCorrupt = [UnknownVersionError, DataLostError, StateDivergedError].some(
    (kind) => error instanceof kind,
  );
  if (isCorrupt) return exitCodes.corrupt;
  if (error instanceof RemovedError) return exitCodes.removed;
  return error instanceof StorageError ? exitCodeByStorageError[error.code] : otherwise;
}

import { UnknownCommandError } from "../../cluster/commandHead.js";
import { RemovedError } from "../../cluster/node/removedError.js";
import { StateDivergedError } from "../../cluster/replica/stateChecks.js";
import { StorageError, type StorageErrorCode } from "../../lib/files/storageError.js";
import { SplitBrainError } from "../../lib/splitBrainError.js";
import { UnknownVersionError } from "../../raft/core/index.js";
import { exitCodes } from "../commandLine.js";

const exitCodeByStorageError: Readonly<Record<StorageErrorCode, number>> = {
  LOCKED: exitCodes.directory,
  UNUSABLE: exitCodes.directory,
  WRONG_NODE: exitCodes.directory,
  WRONG_USER: exitCodes.directory,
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
  const unusableData = [
    UnknownVersionError,
    UnknownCommandError,
    StateDivergedError,
    SplitBrainError,
  ];
  if (unusableData.some((kind) => error instanceof kind)) return exitCodes.corrupt;
  if (error instanceof RemovedError) return exitCodes.removed;
  return error instanceof StorageError ? exitCodeByStorageError[error.code] : otherwise;
}

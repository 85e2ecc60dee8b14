import { withFile } from "../../lib/storageFs.js";
import { SnapshotFormatError } from "../rawStateMachine.js";
import { BackupError, backupHeaderBytes } from "./backupFormat.js";
import { BackupReader } from "./backupReader.js";
import type { DataContext } from "./dataContext.js";
import { selectFormat } from "./opaqueFormat.js";
import { ProgressBar } from "./progressBar.js";
import type { StateFormat } from "../stateFormat.js";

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

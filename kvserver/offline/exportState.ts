/** `mprpc data export`: creates a backup from a data directory. */
import { parseClusterVersion } from "../../raft/core/clusterVersions.js";
import type { SnapshotMeta } from "../../raft/core/types.js";
import type { Inspection, StartingPoint } from "../../raft/persister/inspection.js";
import type { Identity } from "../../raft/persister/identity.js";
import type { StorageFs } from "../../raft/persister/disk/storageFs.js";
import { restoreState } from "../state/stateRestore.js";
import { KvStateMachine } from "../state/stateMachine.js";
import { snapshotState } from "../state/stateSnapshot.js";
import { formatLocation, listCorruptions } from "../../cluster/backup/corruption.js";
import {
  inspectAll,
  newestSnapshot,
  whileLocked,
  type NodeInspection,
} from "../../cluster/backup/directory.js";
import { snapshotChunks } from "./readState.js";
import { DataError, type DataContext } from "../../cluster/backup/context.js";
import {
  describeBackup,
  checkOutputFile,
  writeBackup,
  type BackupSource,
} from "../../cluster/backup/writeBackup.js";

export interface ExportCommand {
  readonly directory: string;
  readonly file: string;
  /** Also apply the log entries that follow the snapshot. */
  readonly throughLog: boolean;
  /** Overwrite `file` if it exists. */
  readonly force: boolean;
}

/** Resolves to the exit code. */
export async function exportState(command: ExportCommand, context: DataContext): Promise<number> {
  const { directory, file, throughLog } = command;
  await checkOutputFile(command, context);
  return whileLocked(context, directory, async () => {
    const inspection = await inspectAll(context, directory, "check");
    const source = throughLog
      ? logSource(inspection, context)
      : snapshotSource(inspection, context);
    warn(inspection, throughLog, context);
    const summary = await writeBackup(source, file, context);
    await context.writeOut(describeBackup(file, source.meta, summary));
    warnOfMissing(inspection, source.meta, context);
    return 0;
  });
}

/** Exports the latest snapshot, which contains only committed entries. */
function snapshotSource(inspection: NodeInspection, context: DataContext): BackupSource {
  const { directory, identity, revokedCertificates } = inspection;
  const newest = newestSnapshot(inspection);
  if (newest === null || identity === null) {
    const why = `${directory} has no intact snapshot`;
    throw new DataError(`${why}; use --through-log to export from the log (see --help)`);
  }
  const { storageId } = identity;
  return {
    meta: newest.meta,
    revokedCertificates,
    storageId,
    file: newest.file,
    bytes: newest.size ?? 0,
    chunks: (progress) => snapshotChunks(progress.watch(context.fs), newest, storageId),
  };
}

/** Exports the state after replaying the entire log, committed or not, in memory. */
function logSource(inspection: NodeInspection, context: DataContext): BackupSource {
  const { identity, start, errors, directory, revokedCertificates } = inspection;
  if (start === null || identity === null) {
    const [first] = errors;
    if (first !== undefined) throw first;
    throw new DataError(`${directory} has no data: its log was never initialized`);
  }
  return {
    meta: getLastEntry(start),
    revokedCertificates,
    storageId: identity.storageId,
    throughLog: true,
    file: directory,
    bytes: newestSnapshot(inspection)?.size ?? 0,
    async *chunks(progress) {
      const fs = progress.watch(context.fs);
      yield* snapshotState(await machineAfter(start, inspection, identity, fs));
    },
  };
}

/** Returns the last entry that a node would recover from the directory. */
export function getLastEntry({ snapshot, last, logIsObsolete }: StartingPoint): SnapshotMeta {
  return snapshot !== null && (logIsObsolete || snapshot.index >= last.index) ? snapshot : last;
}

/** Replays the entire log, including uncommitted entries, on top of the snapshot. */
export async function machineAfter(
  start: StartingPoint,
  inspection: Inspection,
  { storageId }: Identity,
  fs: StorageFs,
): Promise<KvStateMachine> {
  const newest = start.snapshot === null ? null : newestSnapshot(inspection);
  const machine =
    newest === null
      ? new KvStateMachine()
      : await restoreState(snapshotChunks(fs, newest, storageId));
  for (const entry of start.entries) {
    if (entry.index <= (start.snapshot?.index ?? 0)) continue;
    const raised = parseClusterVersion(entry);
    if (raised !== undefined) machine.raiseVersion(raised);
    else if (entry.type === undefined) machine.apply(entry.command, entry.index);
  }
  return machine;
}

function warn(inspection: NodeInspection, throughLog: boolean, context: DataContext): void {
  for (const corruption of listCorruptions(inspection)) {
    const text = `${corruption.what} (${formatLocation(corruption)})`;
    context.writeErr(`mprpc: the backup omits corrupt data: ${text}\n`);
  }
  if (throughLog) {
    context.writeErr("mprpc: the last log entries may be uncommitted; see --help\n");
  }
  if (inspection.logs.some(({ hardState }) => hardState.joining === true)) {
    const why = "this node is still joining, and may lack acknowledged data";
    context.writeErr(`mprpc: ${why}; export from another node's directory\n`);
  }
}

/** Warns when the log has newer entries than the backup. */
function warnOfMissing({ logs }: Inspection, meta: SnapshotMeta, context: DataContext): void {
  const last = logs.at(-1)?.last;
  if (last === undefined || last.index <= meta.index) return;
  const rest = `log entries ${meta.index + 1} to ${last.index} are not in the backup`;
  context.writeErr(`mprpc: ${rest}; --through-log includes them (see --help)\n`);
}

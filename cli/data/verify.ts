/** `mprpc-raft data verify`: checks every checksum, and that the files are consistent with each other. */

import { readBackup } from "../../cluster/backup/backupReader.js";
import type { DataContext } from "../../cluster/backup/dataContext.js";
import { formatContent } from "../../cluster/backup/formatEntry.js";
import { inspectAll, newestSnapshot, whileLocked } from "../../cluster/backup/inspectDirectory.js";
import { findFormat, readState, snapshotChunks } from "../../cluster/backup/readState.js";
import { describeBackup } from "../../cluster/backup/writeBackup.js";
import type { StateFormat } from "../../cluster/stateFormat.js";
import { kvFormat } from "../../kvserver/backup/kvFormat.js";
import { toHex } from "../../lib/bytes.js";
import { StorageError } from "../../lib/files/storageError.js";
import type { Inspection } from "../../raft/persister/inspection.js";
import { exitCodes } from "../commandLine.js";
import {
  describeCorruption,
  formatCorruption,
  isStartable,
  listCorruptions,
  type Corruption,
} from "./corruption.js";

interface Verdict {
  readonly good: boolean;
  /** True if a node could start from this directory. */
  readonly startable: boolean;
  readonly corruptions: readonly Corruption[];
  /** Number of intact log entries. */
  readonly entries: number;
  readonly unreadableCommands: number;
  /** A summary of the latest snapshot, such as "2 keys", or null if there is none. */
  readonly snapshot: string | null;
  readonly tornBytes: number;
}

/** Resolves to the exit code. */
export async function verify(
  directory: string,
  json: boolean,
  context: DataContext,
): Promise<number> {
  const verdict = await whileLocked(context, directory, () => verifyDirectory(directory, context));
  await context.writeOut(
    json ? `${JSON.stringify(verdict, null, 2)}\n` : asText(directory, verdict),
  );
  return verdict.good ? 0 : exitCodes.corrupt;
}

/** Checks a backup file as a restore would. Resolves to the exit code. @throws BackupError if it is corrupt. */
export function verifyBackup(file: string, json: boolean, context: DataContext): Promise<number> {
  return readBackup(file, "verify", kvFormat, context, async (backup, format) => {
    const sink = format.copy(() => {});
    for await (const payload of backup.payloads()) sink.push(payload);
    const { header, trailer, fileBytes } = backup;
    const summary = { content: sink.finish(), fileBytes, digest: toHex(trailer.digest) };
    await context.writeOut(
      json
        ? `${JSON.stringify({ good: true, ...summary, ...header.meta }, null, 2)}\n`
        : `good    ${describeBackup(file, header.meta, summary)}`,
    );
    return exitCodes.done;
  });
}

async function verifyDirectory(directory: string, context: DataContext): Promise<Verdict> {
  const inspection = await inspectAll(context, directory, "verify");
  const { logs, torn } = inspection;
  const format = await findFormat(context.fs, inspection, kvFormat);
  const summary = await verifySnapshot(inspection, format, context);
  const corruptions = listCorruptions(inspection);
  if (summary instanceof StorageError) corruptions.push(describeCorruption(summary, false));
  const entries = logs.flatMap((log) => log.entries);
  return {
    good: corruptions.length === 0,
    startable: isStartable(inspection),
    corruptions,
    entries: entries.length,
    unreadableCommands: entries.filter((entry) => formatContent(entry, format, true) === null)
      .length,
    snapshot: typeof summary === "string" ? summary : null,
    tornBytes: torn?.bytes ?? 0,
  };
}

/** Returns a summary of the latest snapshot, the error if it is corrupt, or null if there is no snapshot. */
async function verifySnapshot(
  inspection: Inspection,
  format: StateFormat,
  { fs }: DataContext,
): Promise<string | StorageError | null> {
  const { identity } = inspection;
  const newest = newestSnapshot(inspection);
  if (newest === null || identity === null) return null;
  const sink = format.copy(() => {});
  try {
    return await readState(snapshotChunks(fs, inspection), newest.file, sink);
  } catch (error) {
    if (error instanceof StorageError) return error;
    throw error;
  }
}

function asText(directory: string, verdict: Verdict): string {
  const { good, corruptions, entries, unreadableCommands, snapshot, tornBytes } = verdict;
  const state = snapshot === null ? "no snapshot" : `a snapshot of ${snapshot}`;
  const notes = [`${entries} entries, ${state}`];
  if (tornBytes > 0) {
    notes.push(`an incomplete final write of ${tornBytes} bytes, which was never acknowledged`);
  }
  if (unreadableCommands > 0) {
    notes.push(`${unreadableCommands} undecodable commands, which have no effect`);
  }
  const isCorrupt = corruptions.some(({ code }) => code !== "UNSUPPORTED_FORMAT");
  const problem = isCorrupt ? "CORRUPT" : "UNSUPPORTED FORMAT";
  const head = `${good ? "good" : problem}    ${directory}: ${notes.join("; ")}\n`;
  return head + corruptions.map(formatCorruption).join("");
}

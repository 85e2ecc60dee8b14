/** `mprpc data verify`: checks every checksum, and that the files are consistent with each other. */
import type { Inspection } from "../../raft/persister/inspection.js";
import { StorageError } from "../../raft/persister/disk/storageError.js";
import { exitCodes } from "../../lib/commandLine.js";
import type { VersionRecord } from "../state/snapshotRecords.js";
import { ignoreRecords } from "../state/stateParser.js";
import {
  describeCorruption,
  formatCorruption,
  isStartable,
  listCorruptions,
  type Corruption,
} from "../../cluster/backup/corruption.js";
import { inspectAll, newestSnapshot, whileLocked } from "../../cluster/backup/directory.js";
import { readEntry } from "./formatEntry.js";
import { KeyOrder, readState, snapshotChunks } from "./readState.js";
import type { DataContext } from "../../cluster/backup/context.js";

interface Verdict {
  readonly good: boolean;
  /** True if a node could start from this directory. */
  readonly startable: boolean;
  readonly corruptions: readonly Corruption[];
  /** Number of intact log entries. */
  readonly entries: number;
  readonly unreadableCommands: number;
  /** Number of keys in the latest snapshot, or null if there is none. */
  readonly keys: number | null;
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

async function verifyDirectory(directory: string, context: DataContext): Promise<Verdict> {
  const inspection = await inspectAll(context, directory, "verify");
  const { logs, torn } = inspection;
  const keys = await countKeys(context, inspection);
  const corruptions = listCorruptions(inspection);
  if (keys instanceof StorageError) corruptions.push(describeCorruption(keys, false));
  const entries = logs.flatMap((log) => log.entries);
  return {
    good: corruptions.length === 0,
    startable: isStartable(inspection),
    corruptions,
    entries: entries.length,
    unreadableCommands: entries.filter((entry) => readEntry(entry) === null).length,
    keys: typeof keys === "number" ? keys : null,
    tornBytes: torn?.bytes ?? 0,
  };
}

/** Returns the latest snapshot's key count, the error if it is corrupt, or null if there is no snapshot. */
async function countKeys(
  { fs }: DataContext,
  inspection: Inspection,
): Promise<number | StorageError | null> {
  const { identity } = inspection;
  const newest = newestSnapshot(inspection);
  if (newest === null || identity === null) return null;
  const order = new KeyOrder();
  let keys = 0;
  const count = ({ key }: VersionRecord): void => {
    order.check(key);
    keys++;
  };
  try {
    const chunks = snapshotChunks(fs, newest, identity.storageId);
    await readState(chunks, newest.file, { ...ignoreRecords, pair: count });
    return keys;
  } catch (error) {
    if (error instanceof StorageError) return error;
    throw error;
  }
}

function asText(directory: string, verdict: Verdict): string {
  const { good, corruptions, entries, unreadableCommands, keys, tornBytes } = verdict;
  const snapshot = keys === null ? "no snapshot" : `a snapshot of ${keys} keys`;
  const notes = [`${entries} entries, ${snapshot}`];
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

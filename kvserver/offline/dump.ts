/** `mprpc data dump`: prints log entries or a snapshot's key-value pairs, one per line. */
import { exitCodes } from "../../lib/commandLine.js";
import type { AccessRecord } from "../state/users/accessRecord.js";
import type { LeaseRecord } from "../state/leases.js";
import type { VersionRecord } from "../state/snapshotRecords.js";
import { ignoreRecords } from "../state/stateParser.js";
import { formatCorruption, listCorruptions } from "../../cluster/backup/corruption.js";
import { inspect, newestSnapshot, whileLocked } from "../../cluster/backup/directory.js";
import { formatEntry, valueField } from "./formatEntry.js";
import { escapeBytes } from "../../lib/escape.js";
import { readState, snapshotChunks } from "./readState.js";
import { DataError, Interrupted, type DataContext } from "../../cluster/backup/context.js";

export interface DumpCommand {
  readonly directory: string;
  /** Inclusive range of log indexes. */
  readonly from: number;
  readonly to: number;
  /** Print each value's length instead of its content. */
  readonly keysOnly: boolean;
  /** Print the snapshot's key-value pairs instead of the log. */
  readonly state: boolean;
}

/** Output flush threshold, in characters. */
const outputChars = 64 * 1024;

/** Resolves to the exit code. */
export function dump(command: DumpCommand, context: DataContext): Promise<number> {
  const { directory, state } = command;
  return whileLocked(context, directory, () =>
    state ? dumpState(command, context) : dumpLog(command, context),
  );
}

/** Prints all readable entries, including those after a corrupt region, and then reports the corruption. */
async function dumpLog(command: DumpCommand, context: DataContext): Promise<number> {
  const inspection = await inspect(context.fs, command.directory, { readsSnapshots: false });
  const lines = new Lines(context);
  for (const { entries } of inspection.logs) {
    for (const entry of entries) {
      if (entry.index < command.from || entry.index > command.to) continue;
      await lines.add(formatEntry(entry, command.keysOnly));
    }
  }
  await lines.flush();
  const corruptions = listCorruptions(inspection);
  for (const each of corruptions) context.writeErr(formatCorruption(each));
  return corruptions.length === 0 ? 0 : exitCodes.corrupt;
}

async function dumpState(command: DumpCommand, context: DataContext): Promise<number> {
  const { directory, keysOnly } = command;
  const inspection = await inspect(context.fs, directory, { readsSnapshots: false });
  const { identity } = inspection;
  const newest = newestSnapshot(inspection);
  if (newest === null || identity === null) {
    throw new DataError(`${directory} has no intact snapshot; omit --state to dump its log`);
  }
  const lines = new Lines(context);
  const chunks = snapshotChunks(context.fs, newest, identity.storageId);
  const pair = ({ key, value }: VersionRecord): void =>
    lines.gather(`key=${escapeBytes(key)} ${valueField(value, keysOnly)}`);
  // Print only the revision, so that the dump does not leak password hashes.
  const access = ({ revision }: AccessRecord): void => lines.gather(`access revision=${revision}`);
  const lease = ({ id, owner, ttlMs, deadlineMs }: LeaseRecord): void => {
    const user = escapeBytes(Buffer.from(owner));
    lines.gather(`lease=${escapeBytes(id)} owner=${user} ttl=${ttlMs} deadline=${deadlineMs}`);
  };
  const visitor = { ...ignoreRecords, access, lease, pair };
  await readState(chunks, newest.file, visitor, () => lines.flush());
  return 0;
}

class Lines {
  readonly #context: DataContext;
  #text = "";

  constructor(context: DataContext) {
    this.#context = context;
  }

  async add(line: string): Promise<void> {
    this.gather(line);
    if (this.#text.length >= outputChars) await this.flush();
  }

  gather(line: string): void {
    this.#text += `${line}\n`;
  }

  async flush(): Promise<void> {
    if (this.#context.signal.aborted) throw new Interrupted();
    const text = this.#text;
    this.#text = "";
    if (text !== "") await this.#context.writeOut(text);
  }
}

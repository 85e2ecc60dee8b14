/** Finds deletes in the history, and explains how to undo them. */

import { getInternals, type Clerk } from "../../clerk/clerk.js";
import { Changes } from "../../clerk/watch/changes.js";
import { getErrorCode } from "../../lib/errors.js";
import { getNamespaceFlag } from "../../lib/shellCommand.js";
import { prefixRange, skipReserved, type WatchEvent } from "../../proto/keyValue.js";
import { exitCodes, printError } from "../commandLine.js";
import { formatKvCommand, type KvContext } from "./kvContext.js";
import { isReserved, parseBytes } from "./notation.js";
import type { Deletion } from "./printer.js";

/** A node that is down delays the advice by this much. */
const statusTimeoutMs = 1_000;
const backupAdvice = 'export from a backup instead, with "kv export --backup BACKUP --output FILE"';

export async function getLatestRevision(root: Clerk, signal?: AbortSignal): Promise<number> {
  return (await getInternals(root).calls.read("revision", {}, { signal })).revision;
}

/** Replaces the Clerk's advice, which is meant for programs. */
export function explainCompaction(error: unknown, revision: number): unknown {
  if (getErrorCode(error) !== "COMPACTED") return error;
  const problem = `revision ${revision} has been compacted, and is no longer in the history`;
  return new Error(`${problem}: ${backupAdvice}`, { cause: error });
}

/** Prints the commands that undo the delete of `prefix` at `revision`. Never fails, because the delete has succeeded. */
export async function printUndoAdvice(
  context: KvContext,
  prefix: Uint8Array,
  revision: number,
): Promise<void> {
  const { root, namespace, terminal } = context;
  // An import can't bring back locks, and jobs need the further steps of the backup guide.
  if (isReserved(Buffer.concat([namespace, prefix]))) return;
  const isOverLimit = await isHistoryOverLimit(root).catch(() => false);
  const isRetained = await isInHistory(context, prefix, revision - 1).catch(() => true);
  const warning = "warning: this delete exceeds the history's size limit";
  if (!isRetained) return printError(terminal, `${warning}. To undo it, ${backupAdvice}`);
  if (isOverLimit)
    printError(terminal, `${warning}. After the next write, only a backup can undo it`);
  const scope = getNamespaceFlag(namespace);
  // A pipe would not do: the import's writes can compact the revision that the export is reading.
  const file = `deleted-${revision}.jsonl`;
  const flags = [...scope, "--output", file, "--revision", String(revision - 1)];
  // If the export fails because the file exists, that file may be of another cluster, so the import must not run.
  terminal.writeErr(
    `To undo this while the history still holds revision ${revision - 1}, run with the same environment variables:\n` +
      `  ${formatKvCommand(context, "export", { flags, operands: [prefix] })} &&\n` +
      `  ${formatKvCommand(context, "import", { flags: scope, operands: [file] })}\n`,
  );
}

/** The history keeps the latest change even if that exceeds its limit. Only users who may read all keys can see this. */
async function isHistoryOverLimit(root: Clerk): Promise<boolean> {
  const nodes = await root.status({ timeoutMs: statusTimeoutMs });
  return nodes.some(({ status }) => status && status.historyBytes > status.historyLimitBytes);
}

/** `mprpc-raft kv deletes`. A watch reports only every few seconds that it has no more events, so this can take as long. */
export async function listDeletes(context: KvContext): Promise<number> {
  const { root, namespace, operands, values, terminal, printer } = context;
  const prefix = parseBytes(operands[0] ?? "", values);
  const ranges = skipReserved(prefixRange(Buffer.concat([namespace, prefix])));
  const watchAfter = (revision: number): Changes =>
    new Changes(getInternals(root).calls, { ranges, previous: false }, revision + 1, undefined);
  const latest = await getLatestRevision(root);
  let oldest = await findOldestRevision(context, prefix, latest);
  let changes = watchAfter(oldest);
  // A full history loses its oldest revision with every write, so the search may have to start further ahead.
  let margin = 1;
  while (changes.from <= latest) {
    const reply = await changes.next();
    if (reply === null) {
      changes.stop();
      oldest = Math.min(latest, changes.from - 1 + margin);
      changes = watchAfter(oldest);
      margin *= 2;
    }
    for (const deletion of groupDeletions(reply?.events ?? [], namespace))
      await (values.json === true
        ? printer.json(printer.deletionToJson(deletion))
        : printer.deletion(deletion));
  }
  changes.stop();
  terminal.writeErr(
    `Searched the history after revision ${oldest}. To undo a delete, export the revision before it.\n`,
  );
  return exitCodes.done;
}

function groupDeletions(events: readonly WatchEvent[], namespace: Uint8Array): Deletion[] {
  const deletions: Deletion[] = [];
  for (const { entry } of events) {
    const { key, version, modRevision: revision } = entry;
    if (version > 0) continue;
    const last = deletions.at(-1);
    if (last?.revision === revision) last.count++;
    else
      deletions.push({ revision, count: 1, firstKey: Buffer.from(key.subarray(namespace.length)) });
  }
  return deletions;
}

/** Searches with reads, because a node's status reveals this only to users who may read all keys. */
async function findOldestRevision(
  context: KvContext,
  key: Uint8Array,
  latest: number,
): Promise<number> {
  let [low, high] = [1, latest];
  while (low < high) {
    const middle = low + Math.floor((high - low) / 2);
    if (await isInHistory(context, key, middle)) high = middle;
    else low = middle + 1;
  }
  return high;
}

/** @param key any key that the user may read. */
async function isInHistory(
  { clerk }: KvContext,
  key: Uint8Array,
  revision: number,
): Promise<boolean> {
  try {
    await clerk.has(key, { revision });
    return true;
  } catch (error) {
    if (getErrorCode(error) === "COMPACTED") return false;
    throw error;
  }
}

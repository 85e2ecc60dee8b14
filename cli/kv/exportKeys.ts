/** `mprpc-raft kv export`: writes the keys of one revision, from the store or from a backup. */

import { getInternals, type Clerk } from "../../clerk/clerk.js";
import { bytes, type KeyValue } from "../../clerk/index.js";
import { readBackupKeys } from "../../kvserver/backup/backupKeys.js";
import { KiB } from "../../lib/bytes.js";
import { nodeFs } from "../../lib/files/nodeFs.js";
import { reservedPrefix } from "../../proto/keyValue.js";
import { exitCodes, UsageError } from "../commandLine.js";
import { endLine, formatHeader, formatKey, type ExportedKey } from "./exportFormat.js";
import { parseRevision, type KvArguments, type KvContext } from "./kvContext.js";
import { formatKeyCount, isReserved, parseBytes, startsWith, toReserved } from "./notation.js";
import { StatusLine } from "./statusLine.js";
import { explainCompaction, getLatestRevision } from "./undo.js";

/** A part of the source. Keys include their namespace. */
interface Page {
  readonly revision: number;
  readonly keys: readonly (ExportedKey & { readonly isLeased: boolean })[];
  /** Number of keys that belong to the prefix, but are stored under `reservedPrefix`. */
  readonly reservedCount: number;
}

/** These limits keep the deadlines of a page within one request and one reply. */
const maxPageKeys = 1_000;
const maxPageBytes = 256 * KiB;

export function exportStore(context: KvContext): Promise<number> {
  return writeExport(context, readStore(context, getPrefix(context)));
}

export function exportBackup(args: KvArguments, file: string): Promise<number> {
  if (args.values.revision !== undefined)
    throw new UsageError("--backup and --revision are mutually exclusive");
  return writeExport(args, readBackup(file, getPrefix(args)));
}

function getPrefix({ namespace, operands, values }: KvArguments): Buffer {
  return Buffer.concat([namespace, parseBytes(operands[0] ?? "", values)]);
}

async function writeExport(
  { namespace, terminal }: KvArguments,
  pages: AsyncIterable<Page>,
): Promise<number> {
  const status = new StatusLine(terminal, !terminal.stdoutIsTty);
  const counts = { exported: 0, unknown: 0, leased: 0, reserved: 0 };
  let revision: number | undefined;
  try {
    for await (const page of pages) {
      let text = revision === undefined ? formatHeader(page.revision) : "";
      revision = page.revision;
      counts.reserved += page.reservedCount;
      for (const { key, value, deadlineMs, isLeased } of page.keys) {
        counts[isLeased ? "leased" : "exported"]++;
        // A leased key belongs to a process that may be gone, and its copy would never expire.
        if (isLeased) continue;
        if (deadlineMs === "unknown") counts.unknown++;
        text += formatKey({ key: key.subarray(namespace.length), value, deadlineMs });
      }
      await terminal.writeOut(text);
      status.show(`export: ${formatKeyCount(counts.exported)}`);
    }
  } finally {
    status.clear();
  }
  await terminal.writeOut(endLine);
  const { exported, unknown, leased, reserved } = counts;
  const report = [
    `Exported ${formatKeyCount(exported)} at revision ${revision}.`,
    leased > 0 && `Skipped ${formatKeyCount(leased)} with a lease.`,
    reserved > 0 &&
      `Skipped ${formatKeyCount(reserved)} of jobs, schedules and locks under ${reservedPrefix}.`,
    unknown > 0 &&
      `The history lacks the deadline of ${formatKeyCount(unknown)}, so the import needs --ttl-if-unknown MS.`,
  ];
  terminal.writeErr(`${report.filter(Boolean).join("\n")}\n`);
  return exitCodes.done;
}

async function* readStore({ root, values }: KvContext, prefix: Buffer): AsyncGenerator<Page> {
  // Without a revision, a list that outlasts the history would continue at a later one.
  const revision = parseRevision(values) ?? (await getLatestRevision(root));
  try {
    const reservedCount = isReserved(prefix)
      ? 0
      : await root.count({ prefix: toReserved(prefix) }, { revision });
    yield { revision, keys: [], reservedCount };
    let entries: KeyValue<Buffer>[] = [];
    let size = 0;
    for await (const entry of root.withCodec(bytes).list({ prefix }, { revision })) {
      entries.push(entry);
      size += entry.keyBytes.length + entry.value.length;
      if (entries.length < maxPageKeys && size < maxPageBytes) continue;
      yield { revision, keys: await addDeadlines(root, entries), reservedCount: 0 };
      [entries, size] = [[], 0];
    }
    yield { revision, keys: await addDeadlines(root, entries), reservedCount: 0 };
  } catch (error) {
    throw explainCompaction(error, revision);
  }
}

/**
 * The `ttlMs` of an entry is that of the key's current version, and may have been read long ago if the output is slow.
 * This therefore reads it again, together with the revision to which it belongs.
 */
async function addDeadlines(
  root: Clerk,
  entries: readonly KeyValue<Buffer>[],
): Promise<Page["keys"]> {
  const expiring = entries.filter(({ ttlMs }) => ttlMs !== undefined);
  const deadlines = new Map<KeyValue<Buffer>, ExportedKey["deadlineMs"]>();
  if (expiring.length > 0) {
    const reads = expiring.map(({ keyBytes }) => ({ key: keyBytes, keysOnly: true }));
    const { results } = await getInternals(root).calls.read("export", { reads });
    const nowMs = Date.now();
    for (const [at, entry] of expiring.entries()) {
      const current = results[at]?.entries[0];
      const isCurrent = current?.modRevision === entry.revision;
      deadlines.set(entry, isCurrent ? nowMs + current.ttlMs : "unknown");
    }
  }
  return entries.map((entry) => ({
    key: entry.keyBytes,
    value: entry.value,
    isLeased: entry.lease !== undefined,
    deadlineMs: deadlines.get(entry),
  }));
}

async function* readBackup(file: string, prefix: Buffer): AsyncGenerator<Page> {
  const reserved = toReserved(prefix);
  const isListed = (key: Buffer): boolean =>
    startsWith(key, prefix) && (!isReserved(key) || isReserved(prefix));
  for await (const { revision, keys } of readBackupKeys(nodeFs, file, Date.now()))
    yield {
      revision,
      keys: keys.filter(({ key }) => isListed(key)),
      reservedCount: keys.filter(({ key }) => startsWith(key, reserved)).length,
    };
}

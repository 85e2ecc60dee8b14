/**
 * Decides at a start which snapshot a node goes on from, and whether its log continues there.
 *
 *     snapshot        |=========M|
 *     log kept             |---------------|     the log has entry M with the same term
 *     log dropped     |------|                   the log ends before M, or has another term at M
 *     refused                        |-----|     the entries between M and the log are missing
 */
import type { LogEntry, SnapshotMeta } from "../core/types.js";
import { damageAdvice, StorageError } from "./disk/storageError.js";
import type { StorageFs } from "./disk/storageFs.js";
import { asidePath, type StorageLog } from "./log/logRecovery.js";
import type { LogEnd } from "./log/record.js";
import { snapshotOfName } from "./snapshot/snapshotFormat.js";
import type { SnapshotStore } from "./snapshot/snapshotStore.js";

export interface RecoveredEntries {
  readonly entries: readonly LogEntry[];
  readonly last: LogEnd;
}

interface DamagedSnapshot {
  readonly meta: SnapshotMeta;
  readonly error: StorageError;
}

export interface Reconciliation {
  readonly snapshot: SnapshotMeta | null;
  /** Damaged snapshots that are newer than `snapshot`. The log has everything that they held. */
  readonly bad: readonly DamagedSnapshot[];
  readonly entries: readonly LogEntry[];
  /** The log does not contain the snapshot's last entry, so a new log begins after it. */
  readonly logIsObsolete: boolean;
}

/** Chooses a snapshot as `chooseSnapshot` does, and removes or renames the others. */
export async function reconcile(
  fs: StorageFs,
  names: readonly string[],
  store: SnapshotStore,
  found: RecoveredEntries,
  log: StorageLog,
): Promise<Reconciliation> {
  const chosen = await chooseSnapshot(store.directory, names, (meta) => store.verify(meta), found);
  const { snapshot, bad } = chosen;
  for (const { meta, error } of bad) {
    const path = store.path(meta);
    log("set a damaged snapshot aside: an older one and the log have all of it", {
      file: path,
      error: error.message,
    });
    await fs.rename(path, asidePath(path, names));
  }
  store.newest = snapshot;
  if (snapshot !== null) await store.removeOlder(snapshot);
  return chosen;
}

/**
 * Chooses the newest undamaged snapshot, and changes nothing.
 * @param verify reads all of a snapshot, and returns what it says of itself.
 * @throws StorageError when entries are missing, and what `verify` throws except CORRUPT.
 */
export async function chooseSnapshot(
  directory: string,
  names: readonly string[],
  verify: (meta: SnapshotMeta) => Promise<SnapshotMeta>,
  log: RecoveredEntries,
): Promise<Reconciliation> {
  const { snapshot, bad } = await newestWhole(names, verify);
  for (const { meta, error } of bad) {
    if (!canReplace(snapshot, log, meta)) throw error;
  }
  checkNoGap(snapshot, log, directory);
  const logIsObsolete = snapshot !== null && !contains(log, snapshot);
  return { snapshot, bad, entries: logIsObsolete ? [] : log.entries, logIsObsolete };
}

async function newestWhole(
  names: readonly string[],
  verify: (meta: SnapshotMeta) => Promise<SnapshotMeta>,
): Promise<{ snapshot: SnapshotMeta | null; bad: DamagedSnapshot[] }> {
  const found = names.map(snapshotOfName).filter((meta) => meta !== null);
  found.sort((a, b) => b.index - a.index || b.term - a.term);
  const bad: DamagedSnapshot[] = [];
  for (const meta of found) {
    try {
      return { snapshot: await verify(meta), bad };
    } catch (error) {
      if (!(error instanceof StorageError) || error.code !== "CORRUPT") throw error;
      bad.push({ meta, error });
    }
  }
  return { snapshot: null, bad };
}

/** Whether an older snapshot (or none) and the log hold everything that the lost snapshot held. */
function canReplace(
  snapshot: SnapshotMeta | null,
  log: RecoveredEntries,
  lost: SnapshotMeta,
): boolean {
  const first = firstIndex(log);
  const at = log.entries[lost.index - first];
  return first <= (snapshot?.index ?? 0) + 1 && at !== undefined && at.term === lost.term;
}

/** Index of the log's first entry; of the next entry when the log is empty. */
function firstIndex({ entries, last }: RecoveredEntries): number {
  return entries[0]?.index ?? last.index + 1;
}

function checkNoGap(snapshot: SnapshotMeta | null, log: RecoveredEntries, directory: string): void {
  const after = snapshot?.index ?? 0;
  const first = firstIndex(log);
  if (first <= after + 1) return;
  const why =
    `entries ${after + 1} to ${first - 1} are in neither a snapshot nor the log; ` + damageAdvice;
  throw new StorageError("MISSING", why, { file: directory });
}

function contains(log: RecoveredEntries, { index, term }: SnapshotMeta): boolean {
  if (index > log.last.index) return false;
  const at = log.entries[index - firstIndex(log)];
  // If the entry was compacted away, the log was cut at this very snapshot.
  return at === undefined || at.term === term;
}

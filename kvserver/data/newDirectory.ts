/**
 * Creates the data directories of a new cluster, seeded with data from an old one.
 *
 *     node0.new-<pid> -> written, synced, closed -> renamed to node0 -> directory synced
 */
import { readdir, rm } from "node:fs/promises";
import path from "node:path";
import { getErrorCode } from "../../lib/errors.js";
import { platform } from "../../lib/platform.js";
import type { SnapshotMeta } from "../../raft/core/types.js";
import { nodeFs } from "../../raft/persister/disk/nodeFs.js";
import { WalPersister, type WalPersisterOptions } from "../../raft/persister/walPersister.js";
import { DataError } from "./context.js";

/** A node's data directory, and the temporary path where it is built. */
export interface NewDirectory {
  readonly id: number;
  readonly directory: string;
  readonly temporary: string;
}

/** Upper bound on the number of entries that the old cluster may have appended since the data was copied. */
const indexStep = 1e12;
/** Upper bound on how far the old cluster's term may have advanced since the data was copied. */
const termStep = 2 ** 24;
/** Upper bound on the revisions added since the data was copied: 115 days at 10,000 writes per second. */
const revisionStep = 1e11;

/**
 * Returns the index and term at which the new cluster's log starts, given the last entry of the copied data.
 *
 * - Both exceed anything that the old cluster can have reached, so a node accidentally started with its old directory
 *   can't be elected, and receives a snapshot from the leader.
 * - The term is derived from the data. Nodes restored from different data therefore have conflicting logs and fail to
 *   form a cluster, instead of silently diverging.
 * @param digest a digest of the data; the first three bytes are used.
 */
export function computeLogStart({ index, term }: SnapshotMeta, digest: Uint8Array): SnapshotMeta {
  const partOfData = digest[0]! * 2 ** 16 + digest[1]! * 2 ** 8 + digest[2]!;
  return {
    index: (Math.floor(index / indexStep) + 1) * indexStep,
    term: term + termStep + partOfData,
  };
}

/**
 * Returns a revision above any that the old cluster can have reached, so that the revision never goes backwards for its
 * clients. The history must also start there: otherwise a read or watch at a lost revision would silently return
 * different data.
 */
export function revisionAfter(revision: number): number {
  return (Math.floor(revision / revisionStep) + 1) * revisionStep;
}

export function newDirectory(dataDir: string, id: number): NewDirectory {
  const directory = path.join(dataDir, `node${id}`);
  return { id, directory, temporary: `${directory}.new-${process.pid}` };
}

/** Builds each directory with `write`, then renames them all into place once every one is complete. */
export async function moveWhenWritten<T>(
  targets: readonly NewDirectory[],
  write: (target: NewDirectory) => Promise<T>,
): Promise<T[]> {
  const results: T[] = [];
  try {
    for (const target of targets) results.push(await write(target));
    for (const { temporary, directory } of targets) await moveTo(temporary, directory);
    await nodeFs.syncDirectory(path.dirname(path.resolve(targets[0]!.directory)));
    return results;
  } finally {
    for (const { temporary } of targets) await rm(temporary, { recursive: true, force: true });
  }
}

/** Writes `state` as a snapshot at `logStart`, followed by an empty log. */
export async function writeDirectory(
  { id, temporary }: NewDirectory,
  logStart: SnapshotMeta,
  state: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
  storage: Partial<WalPersisterOptions> = {},
): Promise<void> {
  // Remove any leftovers from a killed process that had the same PID.
  await rm(temporary, { recursive: true, force: true });
  const persister = await WalPersister.open(temporary, { ...storage, nodeId: id });
  try {
    // The first leader will be elected in the next term.
    const hardState = { term: logStart.term, votedFor: -1 };
    await new Promise<void>((resolve, reject) => {
      persister.onFailure = reject;
      persister.save({ hardState, entries: [] }, resolve);
    });
    const writer = await persister.createSnapshot(logStart, "local");
    try {
      for await (const chunk of state) await writer.write(chunk);
      await writer.commit();
    } catch (error) {
      await writer.abort();
      throw error;
    }
    await persister.resetLog(logStart);
  } finally {
    await persister.close();
  }
}

/** @throws DataError if the directory exists and is not empty. */
export async function checkEmptyDirectory(directory: string): Promise<void> {
  try {
    if ((await readdir(directory)).length === 0) return;
  } catch (error) {
    if (getErrorCode(error) === "ENOENT") return;
    throw error;
  }
  throw notEmpty(directory);
}

async function moveTo(temporary: string, directory: string): Promise<void> {
  try {
    await platform.rename(temporary, directory);
  } catch (error) {
    throw getErrorCode(error) === "ENOTEMPTY" ? notEmpty(directory) : error;
  }
}

function notEmpty(directory: string): DataError {
  return new DataError(
    `${directory} is not empty and will not be overwritten: move or rename it first`,
  );
}

/**
 * Makes data directories for a new cluster that begins with data of an old one.
 *
 *     node0.new-<pid> -> written, synced, closed -> renamed to node0 -> directory synced
 */
import { readdir, rm } from "node:fs/promises";
import path from "node:path";
import { errnoOf } from "../../lib/errors.js";
import { platform } from "../../lib/platform.js";
import type { SnapshotMeta } from "../../raft/core/types.js";
import { nodeFs } from "../../raft/persister/disk/nodeFs.js";
import { WalPersister, type WalPersisterOptions } from "../../raft/persister/walPersister.js";
import { DataError } from "./world.js";

/** A node's data directory, and the name under which it is made. */
export interface NewDirectory {
  readonly id: number;
  readonly directory: string;
  readonly temporary: string;
}

/** Entries that the old log may have grown by since the data was copied; the new log begins after them. */
const indexStep = 1e12;
/** Terms that the old cluster may have gone through since. */
const termStep = 2 ** 24;
/** Revisions that the old cluster may have reached since: at 10,000 writes a second, 115 days. */
const revisionStep = 1e11;

/**
 * The index and term where the log of the new cluster begins, if the data of the old one ends at `last`.
 *
 * - Both are larger than any that the old cluster can have reached since. So a node that is started with its
 *   old directory by mistake can't be elected, and gets the whole state from the leader.
 * - The term depends on the data. Nodes that were made from different data therefore disagree about their
 *   logs and never form a cluster, instead of running on different states.
 * @param digest of the data; the first three bytes are used.
 */
export function beginningOf({ index, term }: SnapshotMeta, digest: Uint8Array): SnapshotMeta {
  const partOfData = digest[0]! * 2 ** 16 + digest[1]! * 2 ** 8 + digest[2]!;
  return {
    index: (Math.floor(index / indexStep) + 1) * indexStep,
    term: term + termStep + partOfData,
  };
}

/**
 * Clients may have seen later revisions of the old cluster than the data has, and the store's revision must
 * never go backwards for them. So the new store goes on after all that the old one can have reached. Its history
 * must begin there, too: otherwise a read or a watch at a lost revision would get other data without being told.
 */
export function revisionAfter(revision: number): number {
  return (Math.floor(revision / revisionStep) + 1) * revisionStep;
}

export function newDirectory(dataDir: string, id: number): NewDirectory {
  const directory = path.join(dataDir, `node${id}`);
  return { id, directory, temporary: `${directory}.new-${process.pid}` };
}

/** Writes each directory with `write`, and gives them their names once all are complete. */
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

/** Writes `state` as a snapshot at `beginning`, and an empty log that continues after it. */
export async function writeDirectory(
  { id, temporary }: NewDirectory,
  beginning: SnapshotMeta,
  state: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
  storage: Partial<WalPersisterOptions> = {},
): Promise<void> {
  // A killed process with the same pid may have left this directory.
  await rm(temporary, { recursive: true, force: true });
  const persister = await WalPersister.open(temporary, { ...storage, nodeId: id });
  try {
    // The first leader will be elected in the next term.
    const hardState = { term: beginning.term, votedFor: -1 };
    await new Promise<void>((resolve, reject) => {
      persister.onFailure = reject;
      persister.save({ hardState, entries: [] }, resolve);
    });
    const writer = await persister.createSnapshot(beginning, "local");
    try {
      for await (const chunk of state) await writer.write(chunk);
      await writer.commit();
    } catch (error) {
      await writer.abort();
      throw error;
    }
    await persister.resetLog(beginning);
  } finally {
    await persister.close();
  }
}

/** Accepts a directory that does not exist yet. @throws DataError */
export async function mustBeEmpty(directory: string): Promise<void> {
  try {
    if ((await readdir(directory)).length === 0) return;
  } catch (error) {
    if (errnoOf(error) === "ENOENT") return;
    throw error;
  }
  throw notEmpty(directory);
}

async function moveTo(temporary: string, directory: string): Promise<void> {
  try {
    await platform.rename(temporary, directory);
  } catch (error) {
    throw errnoOf(error) === "ENOTEMPTY" ? notEmpty(directory) : error;
  }
}

function notEmpty(directory: string): DataError {
  return new DataError(
    `${directory} is not empty, and nothing is ever replaced: move it away first`,
  );
}

/** Read-only access to a stopped node's data directory, under the directory lock. */

import { join } from "node:path";
import { getErrorCode } from "../../lib/errors.js";
import { StorageError } from "../../lib/files/storageError.js";
import { type StorageFs, withFile } from "../../lib/files/storageFs.js";
import { EntryType, decodeMembers, getVoterIds, type Members } from "../../raft/core/index.js";
import {
  inspectDirectory,
  type Inspection,
  type InspectionOptions,
  type SnapshotReport,
  type StartingPoint,
} from "../../raft/persister/inspection.js";
import { segmentSequence } from "../../raft/persister/log/segment.js";
import { parseSnapshotName } from "../../raft/persister/snapshot/snapshotFormat.js";
import {
  checkMemberFile,
  findClusterId,
  getMemberFilePath,
  readMemberFile,
} from "../identity/memberFile.js";
import type { DataContext } from "./dataContext.js";
import { ProgressBar } from "./progressBar.js";

/** An `Inspection` that also covers the member file. It includes neither the member key nor the file's secrets. */
export interface NodeInspection extends Inspection {
  /** Undefined if the node has no cluster yet, or is C++-compatible. */
  readonly clusterId: string | undefined;
  /** `Application.name`, according to the member file. */
  readonly application: string | undefined;
  /** The size of the latest committed membership, according to the member file. */
  readonly memberCount: number | undefined;
  /** All revocations that the node knows of, from its member file and its log. */
  readonly revokedCertificates: readonly string[];
  /** Prevents the node from starting, but not an export or a recovery. */
  readonly memberFileError: StorageError | null;
}

/** The maximum segment size, which bounds the record size. */
const maxRecordBytes = 2 ** 30;

/** Returns the directory of the only node in a `dataDir`. Any other path is returned unchanged. */
export async function findNodeDirectory(fs: StorageFs, directory: string): Promise<string> {
  const nodes = (await listDirectory(fs, directory)).filter(isNodeName);
  return nodes.length === 1 ? join(directory, nodes[0]!) : directory;
}

/**
 * Replaces each `dataDir` with the directories of all its nodes. These include the quarantined ones, which have the
 * newer log if a rebuild did not finish.
 */
export async function findAllNodeDirectories(
  fs: StorageFs,
  directories: readonly string[],
): Promise<string[]> {
  const found: string[] = [];
  for (const directory of directories) {
    const names = await listDirectory(fs, directory);
    const nodes = names.filter((name) => isNodeName(name.replace(/\.broken.*/, ""))).sort();
    if (nodes.length === 0) found.push(directory);
    for (const name of nodes) found.push(join(directory, name));
  }
  return found;
}

/**
 * Runs `work` while holding the directory lock.
 * @throws StorageError LOCKED if another process holds the lock; UNUSABLE if it is not a data directory.
 */
export async function whileLocked<T>(
  { fs }: DataContext,
  directory: string,
  work: () => Promise<T>,
): Promise<T> {
  // Check before locking, because locking creates a file in the directory.
  checkDataDirectory(directory, await listDirectory(fs, directory));
  const unlock = await lock(fs, directory);
  try {
    return await work();
  } finally {
    await unlock();
  }
}

export async function inspect(
  fs: StorageFs,
  directory: string,
  options: Pick<InspectionOptions, "readsSnapshots">,
): Promise<NodeInspection> {
  const inspection = await inspectDirectory(fs, directory, { maxRecordBytes, ...options });
  if (inspection === null) throw notDataDirectoryError(directory, "");
  const { start } = inspection;
  const file = getMemberFilePath(directory);
  let stored: Members | null | undefined;
  let application: string | undefined;
  let memberFileError = null;
  try {
    ({ members: stored, application } = (await readMemberFile(fs, file)) ?? {});
    if (start !== null) checkMemberFile(stored?.clusterId, start, file);
  } catch (error) {
    if (!(error instanceof StorageError)) throw error;
    memberFileError = error;
  }
  const logged = start === null ? newestSnapshot(inspection)?.meta.members : membersAfter(start);
  const revoked = [logged, stored].flatMap((members) => members?.revokedCertificates ?? []);
  const clusterId = (start && findClusterId(start)) ?? stored?.clusterId;
  return {
    ...inspection,
    clusterId,
    application,
    memberCount: stored?.members.length,
    revokedCertificates: [...new Set(revoked)],
    memberFileError,
  };
}

/** Like `inspect`, but also verifies every snapshot block and shows progress. */
export async function inspectAll(
  context: DataContext,
  directory: string,
  label: string,
): Promise<NodeInspection> {
  const progress = new ProgressBar(context, label, await bytesToRead(directory, context));
  try {
    return await inspect(progress.watch(context.fs), directory, { readsSnapshots: true });
  } finally {
    progress.clear();
  }
}

/** Returns the latest intact snapshot, or null. */
export function newestSnapshot({ snapshots }: Inspection): SnapshotReport | null {
  const intact = snapshots.filter(({ isIntact }) => isIntact);
  intact.sort((a, b) => b.meta.index - a.meta.index || b.meta.term - a.meta.term);
  return intact[0] ?? null;
}

/** Returns the latest membership, which takes effect even if it is uncommitted (Raft §6). */
export function membersAfter({ snapshot, entries }: StartingPoint): Members | undefined {
  const entry = entries.findLast(({ type }) => type === EntryType.members);
  return entry === undefined ? snapshot?.members : decodeMembers(entry.command);
}

/** Returns true if the node is its cluster's only voter. Every entry in its log is then committed, or will be when it starts. */
export function isSoleVoter({ start, identity }: Inspection): boolean {
  if (start === null || start.hardState.joining === true) return false;
  const members = membersAfter(start);
  if (members === undefined) return false;
  const voters = [...getVoterIds(members), ...members.oldVoters];
  return voters.every((id) => id === identity?.nodeId);
}

async function bytesToRead(directory: string, { fs }: DataContext): Promise<number> {
  let bytes = 0;
  for (const name of await fs.list(directory)) {
    if (segmentSequence(name) === null && parseSnapshotName(name) === null) continue;
    bytes += await withFile(fs, join(directory, name), "read", (file) => file.size());
  }
  return bytes;
}

async function listDirectory(fs: StorageFs, directory: string): Promise<string[]> {
  try {
    return await fs.list(directory);
  } catch (error) {
    if (!(error instanceof StorageError) || getErrorCode(error.cause) !== "ENOENT") throw error;
    throw new StorageError("UNUSABLE", "no such directory", { file: directory });
  }
}

async function lock(fs: StorageFs, directory: string): Promise<() => Promise<void>> {
  try {
    return await fs.lock(directory);
  } catch (error) {
    if (!(error instanceof StorageError) || error.code === "WRONG_USER") throw error;
    const { code, explanation, cause } = error;
    // This error has its own advice.
    if (getErrorCode(cause) === "EROFS") throw error;
    const file = error.file ?? directory;
    const advice =
      code === "LOCKED"
        ? "stop the node first"
        : "cannot create a lock file: run this command on a writable copy";
    throw new StorageError(code, `${explanation}; ${advice}`, { file, cause });
  }
}

function isNodeName(name: string): boolean {
  return /^node\d+$/.test(name);
}

function checkDataDirectory(directory: string, names: readonly string[]): void {
  if (names.some((name) => /^(identity$|wal-|snapshot-)/.test(name))) return;
  const nodes = names.filter(isNodeName).sort();
  throw notDataDirectoryError(
    directory,
    nodes.length === 0 ? "" : `; did you mean its subdirectory ${nodes.join(" or ")}?`,
  );
}

function notDataDirectoryError(directory: string, hint: string): StorageError {
  return new StorageError("UNUSABLE", `not a node's data directory${hint}`, {
    file: directory,
  });
}

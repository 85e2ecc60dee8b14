/**
 * Starts a new cluster from the data of an old one, for restore and recovery. Only one node is written. The others join
 * it, so the new cluster ID never has to be passed between machines.
 */

import { readdir, rm } from "node:fs/promises";
import path from "node:path";
import { noBytes, toHex } from "../../lib/bytes.js";
import { getErrorCode } from "../../lib/errors.js";
import { resolveDataLinks } from "../../lib/files/links.js";
import type { StorageFs } from "../../lib/files/storageFs.js";
import { checkStoreUser } from "../../lib/files/storeUser.js";
import { dateNow } from "../../lib/timers.js";
import {
  decodeClusterId,
  firstVersion,
  nativeVersion,
  UnknownVersionError,
  type Members,
  type ClusterVersion,
  type LogEntry,
  type SnapshotMeta,
} from "../../raft/core/index.js";
import { MemberKey } from "../../raft/handshake/memberKey.js";
import { WalPersister, type WalPersisterOptions } from "../../raft/persister/index.js";
import type { StorageOptions } from "../../raft/persister/options.js";
import { isForStateMachine } from "../commandHead.js";
import { createCluster, withIdentities } from "../identity/bootstrap.js";
import { getMemberFilePath, writeMemberFile } from "../identity/memberFile.js";
import { assertNotInUse, isQuarantined } from "../identity/quarantine.js";
import { knownVersion } from "../knownVersion.js";
import { findNodeIds } from "../nodeDirectories.js";
import type { Chunks, StateFormat, Successor } from "../stateFormat.js";
import { DataError, type DataContext } from "./dataContext.js";

/** What a new cluster starts with. */
export interface ClusterSeed {
  /** The node to write. It becomes the only voter. */
  readonly nodeId: number;
  /** The IDs and addresses of all members. The others become learners, and are promoted once they have caught up. */
  readonly members: readonly { readonly id: number; readonly addresses: readonly string[] }[];
  /** The ID to assign to the next new member. */
  readonly nextId: number;
  readonly revokedCertificates: readonly string[];
  readonly format: StateFormat;
  /** The last log entry included in `state`. */
  readonly last: Pick<SnapshotMeta, "index" | "term">;
  /** The state in snapshot encoding, or null if `entries` start at index 1. */
  readonly state: Chunks | null;
  /** The entries after `last`, for the new node to apply. Default: none. */
  readonly entries?: readonly LogEntry[];
}

export interface NewClusterEnvironment extends Pick<Successor, "wallClock" | "warn"> {
  readonly fs: StorageFs;
  readonly storage?: Partial<WalPersisterOptions>;
}

export interface NewCluster {
  readonly clusterId: string;
  /** The first revision, if the state has revisions. It is also `Members.generation`. */
  readonly revision: number | undefined;
}

/**
 * Writes the data directory of a new cluster's first node: a snapshot, the log and the member file. The directory must
 * be empty, and is unusable if this fails.
 * @throws DataError if the clock is too far in the future; UnknownVersionError; SnapshotFormatError if the state is
 *   malformed; StorageError.
 */
export async function writeNewCluster(
  directory: string,
  seed: ClusterSeed,
  environment: NewClusterEnvironment,
): Promise<NewCluster> {
  const { fs, storage } = environment;
  const { format, entries = [] } = seed;
  const key = MemberKey.generate();
  let meta = createMeta(seed, key, firstVersion);
  const succeed = (old: ClusterVersion, generation: number): ClusterVersion =>
    (meta = createMeta(seed, key, old, generation)).clusterVersion;
  const hardState = { term: entries.at(-1)?.term ?? meta.term, votedFor: -1 };
  const parts = copyState(seed, { ...environment, succeed });
  // If the state records its cluster, this calls `succeed`, which replaces `meta` or rejects the state's version.
  const first = await parts.next();
  let persister: WalPersister | undefined;
  try {
    persister = await WalPersister.open(directory, { ...storage, fs, nodeId: seed.nodeId });
    await save(persister, { hardState, entries: [] });
    if (!first.done) {
      const writer = await persister.createSnapshot(meta, "local");
      await writer.write(first.value);
      for await (const part of parts) await writer.write(part);
      await writer.commit();
      await persister.resetLog(meta);
    }
    if (entries.length > 0) await save(persister, { hardState, entries: entries.map(keepCommand) });
  } finally {
    await parts.return();
    await persister?.close();
  }
  const { members } = meta;
  const { application } = format;
  await writeMemberFile(fs, getMemberFilePath(directory), { key, members, application });
  return { clusterId: members.clusterId!, revision: members.generation || undefined };
}

/** Yields the new cluster's state in parts, or nothing if the seed has no state. */
async function* copyState(
  { format, state }: ClusterSeed,
  successor: Successor,
): AsyncGenerator<Uint8Array, void> {
  if (state === null) return;
  const parts: Uint8Array[] = [];
  const sink = format.copy((bytes) => parts.push(bytes), successor);
  for await (const chunk of state) {
    sink.push(chunk);
    if (parts.length > 0) yield Buffer.concat(parts.splice(0));
  }
  sink.finish();
}

/** @throws UnknownVersionError if a node of this binary could not start from data of that version. */
export function checkKnownVersion({ version }: ClusterVersion): void {
  if (version <= knownVersion) return;
  throw new UnknownVersionError(
    `the data has cluster version ${version}, but this binary supports only up to ${knownVersion}`,
  );
}

/** Describes a new cluster, for the operator. */
export function describeCluster({ clusterId, revision }: NewCluster): string {
  return `the new cluster ${clusterId}${revision === undefined ? "" : `, at revision ${revision}`}`;
}

function createMeta(
  { nodeId, members: listed, nextId, revokedCertificates, last, state }: ClusterSeed,
  { publicKey }: MemberKey,
  old: ClusterVersion,
  generation = 0,
): Required<SnapshotMeta> {
  checkKnownVersion(old);
  // Index 0 means "no snapshot", and term 0 "never part of a cluster".
  const [index, term] = [state === null ? 0 : Math.max(last.index, 1), Math.max(last.term, 1)];
  const roles = listed.map(({ id, addresses }) =>
    id === nodeId
      ? ({ id, addresses, role: "voter" } as const)
      : ({ id, addresses, role: "learner", becomesVoter: true } as const),
  );
  const list: Members = { index, members: roles, oldVoters: [], nextId, revokedCertificates };
  const members = createCluster(
    withIdentities({ ...list, generation }, [{ id: nodeId, publicKey, certificateId: undefined }]),
    old.id.some((byte) => byte !== 0) ? toHex(old.id) : undefined,
  );
  const version = Math.max(old.version, nativeVersion);
  const clusterVersion = { version, id: decodeClusterId(members.clusterId) };
  return { index, term, members, clusterVersion };
}

/** Replaces an entry about the old cluster (its ID, its members or their hashes) with a no-op. */
function keepCommand({ index, term, type, command }: LogEntry): LogEntry {
  const isKept = type === undefined && isForStateMachine(command);
  return { index, term, command: isKept ? command : noBytes };
}

function save(persister: WalPersister, batch: Parameters<WalPersister["save"]>[0]): Promise<void> {
  return new Promise((resolve, reject) => {
    persister.onFailure = reject;
    persister.save(batch, resolve);
  });
}

/** Calls `writeNewCluster` for the node's directory in `dataDir`. If that fails, nothing is left behind. */
export async function createNodeDirectory(
  dataDir: string,
  seed: ClusterSeed,
  { fs, writeErr }: DataContext,
  storage: Partial<StorageOptions> = {},
): Promise<NewCluster> {
  const directory = path.join(dataDir, `node${seed.nodeId}`);
  const temporary = `${directory}.new-${process.pid}`;
  const warn = (message: string): void => writeErr(`mprpc-raft: ${message}\n`);
  const removeTemporary = (): Promise<void> => rm(temporary, { recursive: true, force: true });
  // A killed process with the same PID may have left this temporary directory behind.
  await removeTemporary();
  try {
    const environment = { fs, wallClock: dateNow, warn, storage };
    const cluster = await writeNewCluster(temporary, seed, environment);
    await fs.rename(temporary, directory);
    await fs.syncDirectory(path.resolve(dataDir));
    return cluster;
  } finally {
    await removeTemporary();
  }
}

/**
 * Checks that `dataDir` holds no node, because a node with old data would stay in the old cluster. Other files are
 * allowed, such as the lost+found of a volume.
 * @throws DataError if it holds a node; StorageError LOCKED if an embedded node is running in it.
 */
export async function checkUnusedDataDir(dataDir: string): Promise<void> {
  checkStoreUser(resolveDataLinks(dataDir));
  const names = await listIfExists(dataDir);
  for (const id of findNodeIds(names)) {
    const directory = path.join(dataDir, `node${id}`);
    if ((await listIfExists(directory)).length > 0)
      throw new DataError(
        `${directory} is not empty and will not be overwritten: move it away first`,
      );
    if (await isQuarantined(directory))
      throw new DataError(`${directory}.rebuilding belongs to the old cluster: move it away first`);
  }
  if (names.includes("identity"))
    throw new DataError(
      `${dataDir} is not empty: it is the directory of a node, so choose another one`,
    );
  await assertNotInUse(dataDir);
}

async function listIfExists(directory: string): Promise<string[]> {
  try {
    return await readdir(directory);
  } catch (error) {
    if (getErrorCode(error) === "ENOENT") return [];
    throw error;
  }
}

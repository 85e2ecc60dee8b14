/**
 * Starts a new cluster from the data of an old one, for restore and recovery. Only one node is written. The others join
 * it, so the new cluster ID never has to be passed between machines.
 */
import { toHex } from "../../lib/bytes.js";
import { decodeClusterId, nativeVersion } from "../../raft/core/clusterVersions.js";
import type { Members } from "../../raft/core/members.js";
import type { SnapshotMeta } from "../../raft/core/types.js";
import type { StorageFs } from "../../raft/persister/disk/storageFs.js";
import type { SnapshotWriter } from "../../raft/persister/persister.js";
import { WalPersister, type WalPersisterOptions } from "../../raft/persister/walPersister.js";
import { createCluster, withIdentities } from "../../raft/transport/bootstrap.js";
import { getMemberFilePath, writeMemberFile } from "../../raft/transport/memberFile.js";
import { MemberKey } from "../../raft/transport/memberKey.js";
import { maxRevision } from "../../kvserver/state/packedOutcome.js";
import type { SnapshotHeader } from "../../kvserver/state/snapshotRecords.js";
import { StateParser } from "../../kvserver/state/stateParser.js";
import { DataError } from "./context.js";
import { withoutHistory } from "../../kvserver/offline/readState.js";

/** What a new cluster starts with. */
export interface ClusterSeed {
  /** The node to write. It becomes the only voter. */
  readonly nodeId: number;
  /** The IDs and addresses of all members. The others become learners, and are promoted once they have caught up. */
  readonly members: readonly { readonly id: number; readonly addresses: readonly string[] }[];
  /** The ID to assign to the next new member. */
  readonly nextId: number;
  readonly revokedCertificates: readonly string[];
  /** The last log entry included in `state`. */
  readonly last: Pick<SnapshotMeta, "index" | "term">;
  /** The state in snapshot encoding. Its history is discarded. */
  readonly state: AsyncIterable<Uint8Array> | Iterable<Uint8Array>;
}

export interface NewClusterEnvironment {
  readonly fs: StorageFs;
  /** The wall clock, in Unix ms. */
  readonly wallClock: () => number;
  readonly warn: (message: string) => void;
  readonly storage?: Partial<WalPersisterOptions>;
}

export interface NewCluster {
  readonly clusterId: string;
  /** The store's first revision, which is also `Members.generation`. */
  readonly revision: number;
}

const revisionEpochMs = Date.UTC(2026, 0, 1);
const revisionsPerMs = 250;
/** Replaces the clock if it is provably wrong: 115 days at 10,000 writes per second. */
const fallbackRevisions = 1e11;

/**
 * Writes the data directory of a new cluster's first node: a snapshot, an empty log and the member file. The directory
 * must be empty, and is unusable if this fails.
 * @throws DataError if the clock is too far in the future; SnapshotFormatError if the state is malformed; StorageError.
 */
export async function writeNewCluster(
  directory: string,
  seed: ClusterSeed,
  environment: NewClusterEnvironment,
): Promise<NewCluster> {
  const { fs, storage } = environment;
  const key = MemberKey.generate();
  // Assigned when the state's header, its first record, has been parsed.
  let meta: Required<SnapshotMeta> | undefined;
  const begin = (header: SnapshotHeader): SnapshotHeader => {
    const revision = chooseRevision(header.revision, environment);
    meta = createMeta(seed, key, header, revision);
    // The history starts there too, so that a read or watch at a lost revision fails instead of returning other data.
    return { ...header, clusterVersion: meta.clusterVersion, revision, changesFloor: revision };
  };
  const records: Uint8Array[] = [];
  const parser = new StateParser(withoutHistory(begin, (record) => records.push(record)));
  const persister = await WalPersister.open(directory, { ...storage, fs, nodeId: seed.nodeId });
  let writer: SnapshotWriter | undefined;
  try {
    for await (const chunk of seed.state) {
      parser.push(chunk);
      if (meta === undefined) continue;
      writer ??= await createFirstSnapshot(persister, meta);
      await writer.write(Buffer.concat(records.splice(0)));
    }
    parser.finish();
    await writer!.commit();
    await persister.resetLog(meta!);
  } finally {
    await persister.close();
  }
  const { members } = meta!;
  await writeMemberFile(fs, getMemberFilePath(directory), { key, members });
  return { clusterId: members.clusterId!, revision: members.generation! };
}

/**
 * Returns a revision above all that any cluster of this lineage has issued, including other restores of the same data,
 * which only the clock can know of. See "Revisions after a restore" in docs/guides/backup.md.
 */
function chooseRevision(old: number, { wallClock, warn }: NewClusterEnvironment): number {
  const nowMs = wallClock();
  const clock = `the system clock (${new Date(nowMs).toISOString()})`;
  // A margin above `old` would exceed the clock for a recent backup, and two restores would get the same revision.
  const revision = Math.floor((nowMs - revisionEpochMs) * revisionsPerMs);
  if (revision > maxRevision - fallbackRevisions)
    throw new DataError(`${clock} is too far in the future to derive a revision: correct it`);
  if (revision > old) return revision;
  warn(
    `${clock} is behind the data's revision ${old}. The new cluster starts at revision ${old + fallbackRevisions}, ` +
      "which another restore of this data may have used: if there was one, correct the clock and start over",
  );
  return old + fallbackRevisions;
}

function createMeta(
  { nodeId, members: listed, nextId, revokedCertificates, last }: ClusterSeed,
  { publicKey }: MemberKey,
  { clusterVersion: old }: SnapshotHeader,
  generation: number,
): Required<SnapshotMeta> {
  // Index 0 means "no snapshot", and term 0 "never part of a cluster".
  const [index, term] = [Math.max(last.index, 1), Math.max(last.term, 1)];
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

async function createFirstSnapshot(
  persister: WalPersister,
  meta: SnapshotMeta,
): Promise<SnapshotWriter> {
  await new Promise<void>((resolve, reject) => {
    persister.onFailure = reject;
    persister.save({ hardState: { term: meta.term, votedFor: -1 }, entries: [] }, resolve);
  });
  return persister.createSnapshot(meta, "local");
}

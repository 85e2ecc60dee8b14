/**
 * Readers and writers for the two files of an original C++ node: the persisted Raft state (`raftstatePersist<i>.txt`)
 * and the snapshot (`snapshotPersist<i>.txt`). Both are Boost text archives.
 */

import type { Version } from "../../../kvserver/mvcc/versionedStore.js";
import { ArchiveReader, ArchiveWriter } from "../../../kvserver/state/cpp/boostArchive.js";

type KeyValuePair = Pick<Version, "key" | "value">;

/** Lowest archive version with the same grammar as version 18, which the C++ implementation writes. */
const stateArchiveVersion = 4;

export interface OriginalRaftState {
  readonly term: number;
  /** -1 if the node has not voted. */
  readonly votedFor: number;
  readonly snapshotIndex: number;
  readonly snapshotTerm: number;
  /** Serialized `LogEntry` messages. */
  readonly entries: readonly Uint8Array[];
}

/** @throws ArchiveError */
export function readOriginalRaftState(bytes: Uint8Array): OriginalRaftState {
  const archive = new ArchiveReader(bytes);
  archive.beginObject("Raft state");
  const term = archive.int32();
  const votedFor = archive.int32();
  const snapshotIndex = archive.int32();
  const snapshotTerm = archive.int32();
  return { term, votedFor, snapshotIndex, snapshotTerm, entries: readStrings(archive) };
}

export function writeOriginalRaftState(
  state: OriginalRaftState,
  version = stateArchiveVersion,
): Uint8Array {
  const archive = new ArchiveWriter(version)
    .classInfo()
    .integer(state.term)
    .integer(state.votedFor)
    .integer(state.snapshotIndex)
    .integer(state.snapshotTerm)
    .classInfo();
  writeStrings(archive, state.entries);
  return archive.finish();
}

export interface OriginalSnapshot {
  /** Sorted by key. */
  readonly pairs: readonly KeyValuePair[];
  /** Each client's last request. */
  readonly lastRequests: readonly { readonly clientId: Uint8Array; readonly requestId: number }[];
}

/** @throws ArchiveError */
export function readOriginalSnapshot(bytes: Uint8Array): OriginalSnapshot {
  const archive = new ArchiveReader(bytes);
  archive.beginObject("snapshot");
  const pairs = readPairs(archive.string());
  archive.beginObject("map");
  const count = archive.integer(0, 2 ** 31 - 1);
  // Skip the bucket count of the writer's hash table.
  archive.integer(0, 2 ** 31 - 1);
  skipItemVersion(archive);
  const lastRequests = [];
  for (let i = 0; i < count; i++) {
    archive.beginObject("pair");
    lastRequests.push({ clientId: archive.string(), requestId: archive.int32() });
  }
  return { pairs, lastRequests };
}

export interface OriginalSnapshotFormat {
  readonly version?: number;
  /** A hint for the reader's hash table. */
  readonly bucketCount?: number;
}

export function writeOriginalSnapshot(
  snapshot: OriginalSnapshot,
  { version = stateArchiveVersion, bucketCount = 13 }: OriginalSnapshotFormat = {},
): Uint8Array {
  const inner = new ArchiveWriter(version).classInfo().classInfo();
  writeStrings(
    inner,
    snapshot.pairs.map(({ key }) => key),
  );
  writeStrings(
    inner,
    snapshot.pairs.map(({ value }) => value),
  );
  const archive = new ArchiveWriter(version).classInfo().string(inner.finish()).classInfo();
  archive.integer(snapshot.lastRequests.length).integer(bucketCount).integer(0);
  for (const [i, { clientId, requestId }] of snapshot.lastRequests.entries()) {
    if (i === 0) archive.classInfo();
    archive.string(clientId).integer(requestId);
  }
  return archive.finish();
}

function readPairs(inner: Uint8Array): KeyValuePair[] {
  const archive = new ArchiveReader(inner);
  archive.beginObject("data");
  const keys = readStrings(archive);
  const values = readStrings(archive);
  return keys.flatMap((key, i) => {
    const value = values[i];
    return value === undefined ? [] : [{ key, value }];
  });
}

/** A collection has an item version in archive version 4 and later. */
function skipItemVersion(archive: ArchiveReader): void {
  if (archive.version >= 4) archive.integer(0, 2 ** 32 - 1);
}

/** Does not preallocate, because the count is untrusted. */
function readStrings(archive: ArchiveReader): Uint8Array[] {
  archive.beginObject("vector");
  const count = archive.integer(0, 2 ** 31 - 1);
  skipItemVersion(archive);
  const strings = [];
  for (let i = 0; i < count; i++) strings.push(archive.string());
  return strings;
}

function writeStrings(archive: ArchiveWriter, strings: readonly Uint8Array[]): void {
  archive.integer(strings.length).integer(0);
  for (const string of strings) archive.string(string);
}

/**
 * The snapshot file format:
 *
 *     header (64) | cluster | state (size) | CRC-32 of each block (4 each) | trailer (32)
 *
 * The state is stored contiguously, so that ranges of it can be sent without copying and each block
 * can be verified independently. See docs/reference/storage.md for all fields.
 */

import { getU32, getU64, noBytes, putU32, putU64 } from "../../../lib/bytes.js";
import { crc32 } from "../../../lib/crc32.js";
import { checkFileFormat, finishHeader, parseFileFormat } from "../../../lib/files/fileFormat.js";
import { corruptionError, StorageError } from "../../../lib/files/storageError.js";
import { clusterIdBytes, firstVersion } from "../../core/clusterVersions.js";
import { decodeMembers, encodeMembers } from "../../core/members.js";
import type { SnapshotMeta } from "../../core/types.js";
import { storageIdBytes } from "../storageIdentity.js";

export const snapshotHeaderBytes = 64;
export const snapshotTrailerBytes = 32;
export const snapshotBlockBytes = 64 * 1024;

const MAGIC = Buffer.from("RAFTSNAP", "latin1");
const END_MAGIC = Buffer.from("SNAPEND\0", "latin1");
const CLUSTER_VERSION_AT = 48;
const CLUSTER_BYTES_AT = 52;
const CLUSTER_CRC_AT = 56;
const TRAILER_CRC_AT = 28;

export function snapshotName(meta: SnapshotMeta): string {
  return `snapshot-${meta.term}-${meta.index}`;
}

/** Parses the term and index from a snapshot file name. Returns null for other files. */
export function parseSnapshotName(name: string): SnapshotMeta | null {
  const match = /^snapshot-(\d{1,16})-(\d{1,16})$/.exec(name);
  return match === null ? null : { term: Number(match[1]), index: Number(match[2]) };
}

/** Encodes the header and the cluster section. */
export function encodeSnapshotHeader(storageId: Uint8Array, meta: SnapshotMeta): Uint8Array {
  const { clusterVersion = firstVersion, members } = meta;
  const cluster = Buffer.concat([clusterVersion.id, members ? encodeMembers(members) : noBytes]);
  const header = new Uint8Array(snapshotHeaderBytes + cluster.length);
  putU32(header, 12, snapshotBlockBytes);
  header.set(storageId, 16);
  putU64(header, 32, meta.index);
  putU64(header, 40, meta.term);
  putU32(header, CLUSTER_VERSION_AT, clusterVersion.version);
  putU32(header, CLUSTER_BYTES_AT, cluster.length);
  putU32(header, CLUSTER_CRC_AT, crc32(cluster));
  header.set(cluster, snapshotHeaderBytes);
  return finishHeader(header, MAGIC);
}

/** Returns the size of the cluster section that follows the header. */
export function clusterPartBytes(header: Uint8Array): number {
  return getU32(header, CLUSTER_BYTES_AT);
}

/** Decodes the cluster section. @throws StorageError CORRUPT. */
export function decodeCluster(
  header: Uint8Array,
  cluster: Uint8Array,
  file: string,
): Pick<SnapshotMeta, "clusterVersion" | "members"> {
  if (crc32(cluster) !== getU32(header, CLUSTER_CRC_AT) || cluster.length < clusterIdBytes)
    throw corruptionError("corrupt cluster section in snapshot", file, snapshotHeaderBytes);
  const version = getU32(header, CLUSTER_VERSION_AT);
  const record = cluster.subarray(clusterIdBytes);
  return {
    ...(version > 1 && { clusterVersion: { version, id: cluster.slice(0, clusterIdBytes) } }),
    ...(record.length > 0 && { members: decodeMembers(record) }),
  };
}

/** @throws StorageError unless `bytes` is a valid header for this storage ID, index and term. */
export function checkSnapshotHeader(
  bytes: Uint8Array,
  storageId: Uint8Array,
  meta: SnapshotMeta,
  file: string,
): void {
  const format = parseFileFormat(bytes, MAGIC);
  if (format === null) throw corruptionError("corrupt snapshot header", file, 0);
  checkFileFormat(format, file);
  if (getU32(bytes, 12) !== snapshotBlockBytes)
    throw corruptionError("unsupported snapshot block size", file, 12);
  const id = bytes.subarray(16, 16 + storageIdBytes);
  if (Buffer.compare(id, storageId) !== 0) {
    throw new StorageError("FOREIGN", "storage ID mismatch in the snapshot header", {
      file,
      offset: 16,
    });
  }
  if (getU64(bytes, 32) !== meta.index || getU64(bytes, 40) !== meta.term) {
    const explanation = "snapshot index or term does not match the file name";
    throw new StorageError("FOREIGN", explanation, { file, offset: 32 });
  }
}

export function blockCount(size: number): number {
  return Math.ceil(size / snapshotBlockBytes);
}

/** Encodes the checksum table and the trailer, which follow the state. */
export function encodeSnapshotEnd(size: number, crcs: readonly number[], seed: number): Uint8Array {
  const tableBytes = crcs.length * 4;
  const bytes = new Uint8Array(tableBytes + snapshotTrailerBytes);
  crcs.forEach((crc, block) => putU32(bytes, block * 4, crc));
  const trailer = bytes.subarray(tableBytes);
  trailer.set(END_MAGIC);
  putU64(trailer, 8, size);
  putU32(trailer, 16, crc32(bytes, 0, tableBytes, seed));
  putU32(trailer, TRAILER_CRC_AT, crc32(trailer, 0, TRAILER_CRC_AT, seed));
  return bytes;
}

/**
 * Returns the size of the state and the checksum of the checksum table.
 * @param stateAt the file offset of the state.
 * @throws StorageError CORRUPT.
 */
export function decodeSnapshotTrailer(
  trailer: Uint8Array,
  seed: number,
  stateAt: number,
  fileBytes: number,
  file: string,
): { size: number; tableCrc: number } {
  const at = fileBytes - snapshotTrailerBytes;
  const isTrailer =
    trailer.length === snapshotTrailerBytes &&
    Buffer.compare(trailer.subarray(0, END_MAGIC.length), END_MAGIC) === 0 &&
    getU32(trailer, TRAILER_CRC_AT) === crc32(trailer, 0, TRAILER_CRC_AT, seed);
  if (!isTrailer)
    throw corruptionError("missing or corrupt snapshot trailer", file, Math.max(0, at));
  const size = getU64(trailer, 8);
  if (stateAt + size + blockCount(size) * 4 !== at) {
    throw corruptionError(
      `snapshot state size (${size} bytes) does not match the file size`,
      file,
      at + 8,
    );
  }
  return { size, tableCrc: getU32(trailer, 16) };
}

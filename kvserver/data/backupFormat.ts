/**
 * A backup file: the state of a store as of one entry of its log. It belongs to no node.
 * docs/reference/storage.md has every field.
 *
 *     header (64) | blocks: length (4), crc (4), payload | trailer (64)
 *
 * The payloads together are the state as in a snapshot, without its history. Each checksum continues the one
 * before it, so that a lost, doubled or moved block is noticed.
 */
import type { SnapshotMeta } from "../../raft/core/types.js";
import { getU32, getU64, putU32, putU64 } from "../../lib/bytes.js";
import { crc32c } from "../../lib/crc32c.js";
import { describeUnsupportedFormat, fileFormat } from "../../raft/persister/fileFormat.js";
import { storageIdBytes } from "../../raft/persister/identity.js";

export const backupHeaderBytes = 64;
export const backupTrailerBytes = 64;
export const blockHeadBytes = 8;
export const maxBlockPayloadBytes = 256 * 1024;
const digestBytes = 32;

const MAGIC = Buffer.from("KVBACKUP", "latin1");
const END_MAGIC = Buffer.from("KVBKEND\0", "latin1");
const REVISION_AT = 52;
const HEADER_CRC_AT = 60;
const throughLogFlag = 1;

/** The file is no backup, or it is damaged. */
export class BackupError extends Error {
  override readonly name = "BackupError";
  readonly code = "ERR_BACKUP";
  readonly file: string;
  /** The position of the first wrong byte. */
  readonly offset: number;

  constructor(explanation: string, file: string, offset: number, advice = damagedAdvice) {
    super(`${explanation}; ${advice} (${file} at byte ${offset})`);
    this.file = file;
    this.offset = offset;
  }
}

const damagedAdvice = "nothing was imported: use another copy of the backup";

export interface BackupHeader {
  /** The last entry of the log that the backup covers. */
  readonly meta: SnapshotMeta;
  /** The data directory that the backup was made from. */
  readonly storageId: Uint8Array;
  /** The backup includes the end of a log, which may never have been committed. */
  readonly throughLog: boolean;
  /** The store's revision. */
  readonly revision: number;
}

export interface BackupTrailer {
  readonly keys: number;
  readonly payloadBytes: number;
  /** SHA-256 of everything before the trailer. */
  readonly digest: Uint8Array;
}

export function encodeBackupHeader(header: BackupHeader): Uint8Array {
  const { meta, storageId, throughLog, revision } = header;
  const bytes = new Uint8Array(backupHeaderBytes);
  bytes.set(MAGIC);
  putU32(bytes, 8, fileFormat);
  putU32(bytes, 12, maxBlockPayloadBytes);
  bytes.set(storageId, 16);
  putU64(bytes, 32, meta.index);
  putU64(bytes, 40, meta.term);
  putU32(bytes, 48, throughLog ? throughLogFlag : 0);
  putU64(bytes, REVISION_AT, revision);
  putU32(bytes, HEADER_CRC_AT, crc32c(bytes, 0, HEADER_CRC_AT));
  return bytes;
}

/** The checksum that the first block's checksum continues. */
export function headerCrc(header: Uint8Array): number {
  return getU32(header, HEADER_CRC_AT);
}

/** @throws BackupError. */
export function decodeBackupHeader(bytes: Uint8Array, file: string): BackupHeader {
  if (Buffer.compare(bytes.subarray(0, MAGIC.length), MAGIC) !== 0) {
    throw new BackupError("the file is no backup", file, 0, "name one that export has written");
  }
  const isWhole =
    bytes.length === backupHeaderBytes && headerCrc(bytes) === crc32c(bytes, 0, HEADER_CRC_AT);
  if (!isWhole) throw new BackupError("the header has a wrong checksum", file, 0);
  const format = getU32(bytes, 8);
  if (format !== fileFormat)
    throw new BackupError("unsupported backup format", file, 8, describeUnsupportedFormat(format));
  const meta = { index: getU64(bytes, 32), term: getU64(bytes, 40) };
  const revision = getU64(bytes, REVISION_AT);
  if (![meta.index, meta.term, revision].every((number) => Number.isSafeInteger(number))) {
    throw new BackupError("an index, term or revision is above 2^53", file, 32);
  }
  const storageId = bytes.slice(16, 16 + storageIdBytes);
  const throughLog = (getU32(bytes, 48) & throughLogFlag) !== 0;
  return { meta, storageId, throughLog, revision };
}

/** Fills in the head of a block that has its payload. Returns the checksum. */
export function sealBlock(block: Uint8Array, crcBefore: number): number {
  putU32(block, 0, block.length - blockHeadBytes);
  const crc = blockCrc(block, crcBefore);
  putU32(block, 4, crc);
  return crc;
}

/** The checksum of a block's length and payload. */
export function blockCrc(block: Uint8Array, crcBefore: number): number {
  return crc32c(block, blockHeadBytes, block.length, crc32c(block, 0, 4, crcBefore));
}

export function encodeBackupTrailer(trailer: BackupTrailer, crcBefore: number): Uint8Array {
  const bytes = new Uint8Array(backupTrailerBytes);
  bytes.set(END_MAGIC, 8);
  putU64(bytes, 16, trailer.keys);
  putU64(bytes, 24, trailer.payloadBytes);
  bytes.set(trailer.digest, 32);
  putU32(bytes, 4, blockCrc(bytes, crcBefore));
  return bytes;
}

/** @throws BackupError. Does not verify the checksum: see `checkBackupTrailer`. */
export function decodeBackupTrailer(
  bytes: Uint8Array,
  file: string,
  offset: number,
): BackupTrailer {
  const isTrailer =
    bytes.length === backupTrailerBytes &&
    getU32(bytes, 0) === 0 &&
    Buffer.compare(bytes.subarray(8, 8 + END_MAGIC.length), END_MAGIC) === 0;
  if (!isTrailer) {
    throw new BackupError("the backup does not end with its trailer: it is cut off", file, offset);
  }
  const trailer = {
    keys: getU64(bytes, 16),
    payloadBytes: getU64(bytes, 24),
    digest: bytes.slice(32, 32 + digestBytes),
  };
  if (!Number.isSafeInteger(trailer.keys) || !Number.isSafeInteger(trailer.payloadBytes)) {
    throw new BackupError("a count in the trailer is above 2^53", file, offset + 16);
  }
  return trailer;
}

/** @throws BackupError unless the trailer's checksum continues that of the last block. */
export function checkBackupTrailer(
  bytes: Uint8Array,
  crcBefore: number,
  file: string,
  offset: number,
): void {
  if (getU32(bytes, 4) === blockCrc(bytes, crcBefore)) return;
  throw new BackupError("the trailer has a wrong checksum", file, offset);
}

/**
 * The backup file format: a state machine's state as of one log entry, independent of any node.
 * docs/reference/storage.md documents every field.
 *
 *     header (64) | blocks: length (4), crc (4), payload | trailer (64)
 *
 * The first payload is the revoked certificate IDs, as a JSON array. The others, concatenated, are the state in snapshot
 * encoding: see `StateFormat.copy`. The CRCs are chained, which detects missing, duplicated and reordered blocks.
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
const HEADER_CRC_AT = 60;
const throughLogFlag = 1;

/** The file is not a backup, or is corrupt. */
export class BackupError extends Error {
  override readonly name = "BackupError";
  readonly code = "ERR_BACKUP";
  readonly file: string;
  /** File offset at which the corruption was detected. */
  readonly offset: number;

  constructor(explanation: string, file: string, offset: number, advice = corruptBackupAdvice) {
    super(`${explanation}; ${advice} (${file} at byte ${offset})`);
    this.file = file;
    this.offset = offset;
  }
}

const corruptBackupAdvice = "nothing was restored: use another copy of the backup";

export interface BackupHeader {
  /** The last log entry included in the backup. */
  readonly meta: SnapshotMeta;
  /** Storage ID of the source data directory. */
  readonly storageId: Uint8Array;
  /** True if the backup includes the log's tail, which may contain uncommitted entries. */
  readonly throughLog: boolean;
}

export interface BackupTrailer {
  readonly payloadBytes: number;
  /** SHA-256 of everything before the trailer. */
  readonly digest: Uint8Array;
}

export function encodeBackupHeader(header: BackupHeader): Uint8Array {
  const { meta, storageId, throughLog } = header;
  const bytes = new Uint8Array(backupHeaderBytes);
  bytes.set(MAGIC);
  putU32(bytes, 8, fileFormat);
  putU32(bytes, 12, maxBlockPayloadBytes);
  bytes.set(storageId, 16);
  putU64(bytes, 32, meta.index);
  putU64(bytes, 40, meta.term);
  putU32(bytes, 48, throughLog ? throughLogFlag : 0);
  putU32(bytes, HEADER_CRC_AT, crc32c(bytes, 0, HEADER_CRC_AT));
  return bytes;
}

/** Returns the header's CRC, which seeds the CRC chain of the blocks. */
export function headerCrc(header: Uint8Array): number {
  return getU32(header, HEADER_CRC_AT);
}

/** @throws BackupError. */
export function decodeBackupHeader(bytes: Uint8Array, file: string): BackupHeader {
  if (Buffer.compare(bytes.subarray(0, MAGIC.length), MAGIC) !== 0) {
    throw new BackupError(
      "not a backup file",
      file,
      0,
      "create one with mprpc backup or mprpc data export",
    );
  }
  const isIntact =
    bytes.length === backupHeaderBytes && headerCrc(bytes) === crc32c(bytes, 0, HEADER_CRC_AT);
  if (!isIntact) throw new BackupError("header checksum mismatch", file, 0);
  const format = getU32(bytes, 8);
  if (format !== fileFormat)
    throw new BackupError("unsupported backup format", file, 8, describeUnsupportedFormat(format));
  const meta = { index: getU64(bytes, 32), term: getU64(bytes, 40) };
  if (![meta.index, meta.term].every((number) => Number.isSafeInteger(number))) {
    throw new BackupError("index or term exceeds 2^53", file, 32);
  }
  const storageId = bytes.slice(16, 16 + storageIdBytes);
  const throughLog = (getU32(bytes, 48) & throughLogFlag) !== 0;
  return { meta, storageId, throughLog };
}

export function encodeRevokedCertificates(ids: readonly string[]): Uint8Array {
  return Buffer.from(JSON.stringify(ids));
}

/** @throws BackupError. */
export function decodeRevokedCertificates(payload: Uint8Array, file: string): string[] {
  const text = Buffer.from(payload).toString();
  if (/^\[("\w+"(,"\w+")*)?\]$/.test(text)) return JSON.parse(text) as string[];
  throw new BackupError("invalid list of revoked certificates", file, backupHeaderBytes);
}

/** Writes the length and CRC of a block whose payload is already in place. Returns the CRC. */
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
    throw new BackupError("backup is truncated: missing trailer", file, offset);
  }
  const trailer = {
    payloadBytes: getU64(bytes, 24),
    digest: bytes.slice(32, 32 + digestBytes),
  };
  if (!Number.isSafeInteger(trailer.payloadBytes)) {
    throw new BackupError("payload length exceeds 2^53", file, offset + 24);
  }
  return trailer;
}

/** @throws BackupError if the trailer's CRC, chained from the last block, does not match. */
export function checkBackupTrailer(
  bytes: Uint8Array,
  crcBefore: number,
  file: string,
  offset: number,
): void {
  if (getU32(bytes, 4) === blockCrc(bytes, crcBefore)) return;
  throw new BackupError("trailer checksum mismatch", file, offset);
}

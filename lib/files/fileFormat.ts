import { getU32, putU32 } from "../bytes.js";
import { crc32 } from "../crc32.js";
import { StorageError } from "./storageError.js";

/** The format number of every file and of the state in a snapshot. Lower numbers were never released. */
export const fileFormat = 9;
/** Backups of this format can still be restored. They differ only in that the deadlines of keys are log times. */
export const firstBackupFormat = 8;

/** A binary file starts with 8 bytes of magic and the format number, and has its header's checksum at this offset. */
const CRC_AT = 60;
/** A larger number is more likely to be garbage than the work of a later release. */
const maxFormat = 255;

/** Completes the header of a binary file with its magic, the format number and its checksum. */
export function finishHeader(header: Uint8Array, magic: Buffer): Uint8Array {
  header.set(magic);
  putU32(header, 8, fileFormat);
  putU32(header, CRC_AT, crc32(header, 0, CRC_AT));
  return header;
}

/** Returns the checksum in a header. It seeds the other checksums of a snapshot or a backup, to bind them to the header. */
export function getHeaderChecksum(header: Uint8Array): number {
  return getU32(header, CRC_AT);
}

/** Returns the format number in the header of a binary file, or null if the header is corrupt. */
export function parseFileFormat(
  bytes: Uint8Array,
  magic: Buffer,
  expected = fileFormat,
): number | null {
  if (bytes.length < CRC_AT + 4 || !magic.equals(bytes.subarray(0, magic.length))) return null;
  const format = getU32(bytes, 8);
  // Another format may compute its checksum differently. But if the checksum matches once our number is put in, this is
  // our format, and the number itself is corrupt.
  const header = Uint8Array.from(bytes.subarray(0, CRC_AT));
  putU32(header, 8, expected);
  const isOurs = crc32(header) === getHeaderChecksum(bytes);
  if (format === expected) return isOurs ? format : null;
  return isOurs || format === 0 || format > maxFormat ? null : format;
}

/** Returns the error message for an unsupported file format. */
export function describeUnsupportedFormat(format: number): string {
  return format > fileFormat
    ? `format ${format} was written by a newer release, and this one reads format ${fileFormat}: upgrade this binary`
    : `the data was written by a pre-release build, and can't be converted: export the keys with that build and import them into a new cluster`;
}

/** @throws StorageError UNSUPPORTED_FORMAT unless `format` is `fileFormat`. */
export function checkFileFormat(format: number, file: string, offset = 8): void {
  if (format === fileFormat) return;
  throw new StorageError("UNSUPPORTED_FORMAT", describeUnsupportedFormat(format), { file, offset });
}

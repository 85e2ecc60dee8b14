import { StorageError } from "./disk/storageError.js";

/** The format number at byte 8 of every file: identity, WAL segment, snapshot, state and backup. */
export const fileFormat = 7;

/** Returns the error message for an unsupported file format. */
export function describeUnsupportedFormat(format: number): string {
  return format > fileFormat
    ? `format ${format} was written by a newer release, and this one reads format ${fileFormat}: upgrade this binary`
    : `format ${format} was written by a pre-release build, and can't be converted: export the keys with that build and import them into a new cluster`;
}

/** @throws StorageError UNSUPPORTED_FORMAT unless `format` is `fileFormat`. */
export function checkFileFormat(format: number, file: string): void {
  if (format === fileFormat) return;
  throw new StorageError("UNSUPPORTED_FORMAT", describeUnsupportedFormat(format), {
    file,
    offset: 8,
  });
}

import { errnoOf } from "../../../lib/errors.js";

/** Everything that can go wrong with a data directory. The codes are stable. */
export const storageErrorCodes = {
  /** Another running process has the directory open. */
  LOCKED: "the data directory is in use",
  /** The directory can't be created, read or written: permissions, read-only, not a directory. */
  UNUSABLE: "the data directory can't be used",
  /** The directory was created by a node with another id. */
  WRONG_NODE: "the data directory belongs to another node",
  /** Synced bytes have changed since they were written. */
  CORRUPT: "the stored data is damaged",
  /** A file is gone that other files refer to. */
  MISSING: "stored data is missing",
  /** A file was copied here from another data directory. */
  FOREIGN: "a file belongs to another data directory",
  /** A newer release or a pre-release build wrote the file. */
  UNSUPPORTED_FORMAT: "unsupported file format",
  DISK_FULL: "the disk is full",
  /** A read, write or sync failed. */
  IO: "the disk failed",
  /** The persister was used after `close`. */
  CLOSED: "the persister is closed",
  /** A call broke the rules of `Persister`: a gap between entries, a second writer. */
  MISUSE: "the persister was used wrongly",
} as const;

export type StorageErrorCode = keyof typeof storageErrorCodes;

export interface StorageErrorDetails {
  readonly file?: string;
  /** The position of the first wrong byte in `file`. */
  readonly offset?: number;
  readonly cause?: unknown;
}

/** What the persister throws, rejects with and hands to `onFailure`. */
export class StorageError extends Error {
  override readonly name = "StorageError";
  readonly code: StorageErrorCode;
  /** What is wrong, without the file and the offset. */
  readonly explanation: string;
  readonly file: string | null;
  readonly offset: number | null;

  constructor(code: StorageErrorCode, explanation: string, details: StorageErrorDetails = {}) {
    super(message(code, explanation, details), { cause: details.cause });
    this.code = code;
    this.explanation = explanation;
    this.file = details.file ?? null;
    this.offset = details.offset ?? null;
  }
}

function message(code: StorageErrorCode, explanation: string, at: StorageErrorDetails): string {
  const offset = at.offset === undefined ? "" : ` at byte ${at.offset}`;
  const place = at.file === undefined ? "" : ` (${at.file}${offset})`;
  return `${storageErrorCodes[code]}: ${explanation}${place}`;
}

const codeOfErrno: Readonly<Record<string, StorageErrorCode>> = {
  EACCES: "UNUSABLE",
  EPERM: "UNUSABLE",
  EROFS: "UNUSABLE",
  ENOTDIR: "UNUSABLE",
  EISDIR: "UNUSABLE",
  ENAMETOOLONG: "UNUSABLE",
  ELOOP: "UNUSABLE",
  ENOSPC: "DISK_FULL",
  EDQUOT: "DISK_FULL",
  EFBIG: "DISK_FULL",
};

/** Turns an error of the operating system into a `StorageError`. */
export function systemError(cause: unknown, doing: string, file: string): StorageError {
  if (cause instanceof StorageError) return cause;
  const errno = errnoOf(cause);
  return new StorageError(codeOfErrno[errno] ?? "IO", `${doing} failed with ${errno}`, {
    file,
    cause,
  });
}

/** This directory alone can't repair damaged data, but the other nodes have it. */
export const damageAdvice =
  "start the node with --rebuild while all others run: it then gets everything from them before it votes. " +
  "A node that is alone needs a backup: see mprpc restore";

export function damaged(explanation: string, file: string, offset: number): StorageError {
  return new StorageError("CORRUPT", `${explanation}; ${damageAdvice}`, { file, offset });
}

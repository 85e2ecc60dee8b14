import type { NodeInspection } from "../../cluster/backup/inspectDirectory.js";
import {
  corruptionAdvice,
  type StorageError,
  type StorageErrorCode,
} from "../../lib/files/storageError.js";

/** A corruption, as reported by the `mprpc-raft data` commands. */
export interface Corruption {
  readonly code: StorageErrorCode;
  readonly what: string;
  readonly file: string | null;
  readonly offset: number | null;
  /** Suggested remedy for the operator. */
  readonly advice: string;
}

const adviceByCode: { readonly [Code in StorageErrorCode]?: string } = {
  FOREIGN: "files from two data directories are mixed: move each back to its own directory",
  UNSUPPORTED_FORMAT: "use the binary that wrote this directory",
  IO: "disk read error: copy the readable files to another disk and verify the copy",
  UNUSABLE: "check the file's owner and permissions",
};

export function listCorruptions({ errors, start, memberFileError }: NodeInspection): Corruption[] {
  const corruptions = errors.map((error) => describeCorruption(error, start !== null));
  if (memberFileError !== null) corruptions.push(describeCorruption(memberFileError, false));
  return corruptions;
}

/** Returns true if a node could start from the directory. */
export function isStartable({ start, memberFileError }: NodeInspection): boolean {
  return start !== null && memberFileError === null;
}

/** @param isHarmless true if the node can start despite the corruption. */
export function describeCorruption(error: StorageError, isHarmless: boolean): Corruption {
  const { code, file, offset } = error;
  const what = error.explanation.replace(`; ${corruptionAdvice}`, "");
  const advice = isHarmless
    ? "the node can start without it: the log or a newer snapshot has the same data"
    : (adviceByCode[code] ?? corruptionAdvice);
  return { code, what, file, offset, advice };
}

export function formatCorruption(corruption: Corruption): string {
  const { code, what, advice } = corruption;
  const kind = code === "UNSUPPORTED_FORMAT" ? "unsupported format" : "corrupt";
  return `${kind} ${formatLocation(corruption)}: ${what}\n        ${advice}\n`;
}

export function formatLocation({ file, offset }: Corruption): string {
  return `${file ?? ""}${offset === null ? "" : ` at byte ${offset}`}`;
}

import {
  damageAdvice,
  type StorageError,
  type StorageErrorCode,
} from "../../raft/persister/disk/storageError.js";

/** A damage as the commands report it. */
export interface Damage {
  readonly code: StorageErrorCode;
  readonly what: string;
  readonly file: string | null;
  readonly offset: number | null;
  /** What the operator can do. */
  readonly advice: string;
}

const advices: { readonly [Code in StorageErrorCode]?: string } = {
  FOREIGN: "files of two directories were mixed: put each back where it came from",
  UNSUPPORTED_FORMAT: "use the binary that wrote this directory",
  IO: "the disk can't read it: copy what can be read to another disk, and verify the copy",
  UNUSABLE: "check the owner and the mode of the file",
};

/** @param isHarmless whether a node can start in spite of the damage. */
export function describeDamage(error: StorageError, isHarmless: boolean): Damage {
  const { code, file, offset } = error;
  const what = error.explanation.replace(`; ${damageAdvice}`, "");
  const advice = isHarmless
    ? "the node can start without it: the log or a newer snapshot has the same data"
    : (advices[code] ?? damageAdvice);
  return { code, what, file, offset, advice };
}

export function formatDamage(damage: Damage): string {
  return `damage  ${placeOf(damage)}: ${damage.what}\n        ${damage.advice}\n`;
}

export function placeOf({ file, offset }: Damage): string {
  return `${file ?? ""}${offset === null ? "" : ` at byte ${offset}`}`;
}

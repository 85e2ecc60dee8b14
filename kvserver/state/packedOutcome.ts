/**
 * A write's outcome and resulting revision, packed into one number: revision * 16 + code. Sessions store one per
 * unfinished request, for deduplication.
 *
 * The code is normally the `Outcome`. Two extra codes mark writes that were applied but changed nothing, such as
 * deleting a missing key, and so did not increment the revision.
 */

import { Outcome } from "../../proto/keyValue.js";

export type PackedOutcome = number;

const codes = 16;
/** The highest revision whose packed outcomes are safe integers. */
export const maxRevision = 2 ** 53 / codes - 1;
/** Added to `ok` or `comparedFalse` if the write changed nothing. */
const unchangedCode = 14;

export function packOutcome(outcome: Outcome, revision: number, changed = true): PackedOutcome {
  const isUnchanged = !changed && outcome <= Outcome.comparedFalse;
  return revision * codes + outcome + (isUnchanged ? unchangedCode : 0);
}

export function unpackRevision(packed: PackedOutcome): number {
  return Math.floor(packed / codes);
}

export function unpackOutcome(packed: PackedOutcome): Outcome {
  const code = unpackCode(packed);
  return (code < unchangedCode ? code : code - unchangedCode) as Outcome;
}

/** Returns the store's revision just before the write. */
export function revisionBefore(packed: PackedOutcome): number {
  return unpackRevision(packed) - (unpackCode(packed) < unchangedCode ? 1 : 0);
}

function unpackCode(packed: PackedOutcome): number {
  return packed - unpackRevision(packed) * codes;
}

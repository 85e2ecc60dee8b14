/** The result of checking a history. */

import type { CheckLimits } from "./limits.js";
import type { Operation } from "./operation.js";

export interface Legal {
  readonly verdict: "legal";
  readonly keys: number;
  readonly operations: number;
  /** Number of linearization attempts, summed over all keys. */
  readonly steps: number;
}

export interface Illegal {
  readonly verdict: "illegal";
  readonly key: Uint8Array;
  /** All operations on the key, in input order. */
  readonly operations: readonly Operation[];
  /** A linearization of all operations completed before `unexplained`, and of the unknown writes they observed. */
  readonly linearized: readonly Operation[];
  /** The value after `linearized`; `undefined` for a missing key. */
  readonly value: Uint8Array | undefined;
  /** The earliest result that no linearization explains, or a later one if the search for the earliest hit a limit. */
  readonly unexplained: Operation;
  readonly steps: number;
}

/** The check hit a limit before reaching a verdict. Tests must treat this as a failure. */
export interface Undecided {
  readonly verdict: "undecided";
  readonly key: Uint8Array;
  readonly operations: readonly Operation[];
  readonly limit: keyof CheckLimits;
  readonly steps: number;
}

export type Verdict = Legal | Illegal | Undecided;

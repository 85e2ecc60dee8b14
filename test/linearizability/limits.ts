/** Limits of one check. A check that reaches a limit is undecided, never legal. */
export interface CheckLimits {
  /** Operations that the search of one key may try to place. */
  readonly maxStepsPerKey: number;
  /** Memory that the search of one key may hold, beside the history itself. */
  readonly maxMemoryPerKeyBytes: number;
  /** Time for the whole history. */
  readonly maxCheckMs: number;
}

export const checkDefaults: CheckLimits = {
  maxStepsPerKey: 50_000_000,
  maxMemoryPerKeyBytes: 512 * 1024 * 1024,
  maxCheckMs: 60_000,
};

export const recorderDefaults = {
  /** Operations that one recorder holds; a further `begin` throws. */
  maxOperations: 2_000_000,
} as const;

export const drawingDefaults = {
  /** Operations in the drawing: the last ones up to the unexplained answer. */
  maxOperationsDrawn: 300,
  /** Rows of the table that lists the end of the linearized prefix. */
  maxShownRows: 40,
  /** Bytes shown of a value in a tooltip, a table or a message. */
  maxShownValueBytes: 512,
  /** Bytes shown of a value on a bar of the drawing. */
  maxShownLabelBytes: 12,
} as const;

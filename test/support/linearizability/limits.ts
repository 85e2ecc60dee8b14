/** Limits of one check. A check that reaches a limit is undecided, never legal. */
export interface CheckLimits {
  /** Maximum number of linearization attempts per key. */
  readonly maxStepsPerKey: number;
  /** Maximum search memory per key, excluding the history itself. */
  readonly maxMemoryPerKeyBytes: number;
  /** Time limit for the whole history. */
  readonly maxCheckMs: number;
}

export const checkDefaults: CheckLimits = {
  maxStepsPerKey: 50_000_000,
  maxMemoryPerKeyBytes: 512 * 1024 * 1024,
  maxCheckMs: 60_000,
};

export const recorderDefaults = {
  /** Capacity of one recorder; `begin` throws once it is reached. */
  maxOperations: 2_000_000,
} as const;

export const drawingDefaults = {
  /** Number of operations drawn, counting back from the unexplained result. */
  maxOperationsDrawn: 300,
  /** Maximum number of table rows shown for the end of the linearized prefix. */
  maxShownRows: 40,
  /** Maximum value bytes shown in a tooltip, table or message. */
  maxShownValueBytes: 512,
  /** Maximum value bytes shown in a timeline bar label. */
  maxShownLabelBytes: 12,
} as const;

/** A message from the benchmark to a node. */
export type NodeCommand =
  /** Starts a new measurement. */
  | { readonly kind: "reset" }
  /** Requests a `Report` of the current measurement. */
  | { readonly kind: "report" }
  /** Starts or stops taking snapshots back to back. */
  | { readonly kind: "snapshots"; readonly on: boolean };

export interface Report {
  /** Event-loop delay, in ms. */
  readonly delayP50: number;
  readonly delayP99: number;
  readonly maxDelay: number;
  /** The longest GC pause, in ms. */
  readonly maxGc: number;
  /** Number of completed snapshots, and their mean duration in ms. */
  readonly snapshots: number;
  readonly snapshotMs: number;
}

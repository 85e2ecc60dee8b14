/** A message from the benchmark to a node. */
export type Order =
  /** Starts a new measurement. */
  | { readonly kind: "reset" }
  /** Asks for a `Report` of the measurement. */
  | { readonly kind: "report" }
  /** Starts or stops taking snapshots, one after the other. */
  | { readonly kind: "snapshots"; readonly on: boolean };

export interface Report {
  /** Delays of the event loop in ms. */
  readonly delayP50: number;
  readonly delayP99: number;
  readonly maxDelay: number;
  /** The longest stop for the garbage collector, in ms. */
  readonly maxGc: number;
  /** Finished snapshots, and their average time in ms. */
  readonly snapshots: number;
  readonly snapshotMs: number;
}

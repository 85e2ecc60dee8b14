/** What a `ReplicaServer` replicates. `startReplica` adapts its simpler, typed `StateMachine` to this interface. */

import type { Job } from "../lib/scheduler.js";
import type { ClusterVersion } from "../raft/core/index.js";

/**
 * A state machine over the commands of commandHead.ts. It must be deterministic: replicas that have applied the same log are
 * identical (Raft §5.3). An exception from any method stops the node.
 */
export interface RawStateMachine<Output = unknown> {
  /** The latest log time of any applied command, in ms. See `LogClock`. */
  readonly logTimeMs: number;
  /** Increases with every change that `hashPart` can see. It is 0 in the initial state, which is never compared. */
  readonly changeCount: number;
  /** For a machine whose commands may hold many writes: how many this instance has applied. */
  readonly writeCount?: number;
  /** Hashes are compared only among nodes with the same value. A 32-bit number. Default: 0. */
  readonly hashVersion?: number;
  /** Appended to the error that stops a diverged node. */
  readonly divergenceAdvice?: string;
  /**
   * For a machine that finishes commands after `begin` has returned: the index of the last finished command, or
   * undefined if none is pending. Only reported to operators.
   */
  readonly completedIndex?: number | undefined;

  /**
   * Applies the committed command at `index`, and returns an outcome for the node that proposed it. A job is run in
   * slices, between other work. No other method is called until the job or the promise has finished.
   * @param output the proposal's `output` on the node that is waiting for it, otherwise null.
   */
  begin(
    command: Uint8Array,
    index: number,
    output: Output | null,
  ): number | Job<number> | Promise<number>;

  /** For a machine with `completedIndex`: resolves once the commands that have begun are finished. */
  flush?(): Promise<void>;

  /** Called when the cluster version is raised. */
  raiseVersion?(version: ClusterVersion): void;

  /** Captures the state as of the last applied command. At most one snapshot is open at a time. */
  snapshot(kind: SnapshotKind): RawSnapshot;

  /** Estimates the size of a snapshot. Called after every command, so it must be cheap. */
  getSnapshotBytes(kind: SnapshotKind): number;

  /** Hashes a part of the state, starting at position `from`. The first position is empty. See `StateChecks`. */
  hashPart(from: Uint8Array): PartHash | Promise<PartHash>;
}

export interface StateMachineFactory<Machine> {
  /** Creates the initial state. */
  create(): Machine;
  /** Builds a state from a snapshot's bytes, in chunks of any size. */
  restore(chunks: AsyncIterable<Uint8Array>): Promise<Machine>;
}

/**
 * - "full": for log compaction.
 * - "backup": for a client, which may read it slowly.
 */
export type SnapshotKind = "full" | "backup";

/** A point-in-time copy of the state. It is read while later commands are being applied. */
export interface RawSnapshot {
  /** A chunk is valid until the next one is requested. */
  readonly chunks: Iterable<Uint8Array> | AsyncIterable<Uint8Array>;
  /** True until the snapshot is fully read or closed. */
  readonly isOpen: boolean;
  /** Releases the snapshot. Idempotent. */
  close(): void;
}

export interface PartHash {
  /** A 32-bit number; 0 if the hash is unknown. */
  readonly hash: number;
  /** The position after the hashed part; empty at the end of the state. */
  readonly next: Uint8Array;
}

/** The data is not a snapshot, is truncated, or contains invalid values. */
export class SnapshotFormatError extends Error {
  override readonly name = "SnapshotFormatError";
  readonly code = "ERR_SNAPSHOT_FORMAT";
}

import type { Readable } from "node:stream";
import { matchAcrossCopies } from "../../lib/errors.js";

/** A part of a serialized state. Strings are encoded as UTF-8. */
export type SnapshotChunk = string | Uint8Array;
/** The whole state at once, or a generator or stream of its parts. */
export type SnapshotData = SnapshotChunk | Iterable<SnapshotChunk> | AsyncIterable<SnapshotChunk>;

/**
 * Throw it from `apply` to reject a command: `propose` rejects with it, and the replicas continue. It can be subclassed.
 * Any other exception stops the replica.
 */
export class CommandRejectedError extends Error {
  /** Identifies the class in logs and stack traces. */
  override readonly name: string = "CommandRejectedError";

  static {
    matchAcrossCopies(this, "CommandRejectedError");
  }
}

/**
 * State that every replica keeps in memory, and changes only by applying the same commands in the same order.
 *
 * The methods run in the thread that called `startReplica`, one at a time: if one returns a promise or a stream, the
 * next waits for it. A method that awaited `propose` or `readBarrier` would therefore be waiting for itself, so don't
 * do that. If `apply`, `restore` or `hash` throws, the replica stops with its data intact, and resumes once it is
 * started with corrected code.
 *
 * Pass a new state machine in its initial state. At every start, it is restored from the latest snapshot, if any, and all
 * later commands are applied again.
 */
export interface StateMachine<Command = unknown, Result = unknown> {
  /**
   * Applies a committed command. The effect and the result must depend only on the state and the command: no clock,
   * randomness or I/O.
   *
   * To reject the command, return a value that says so, or throw a `CommandRejectedError`. Nothing is rolled back, so
   * validate before changing the state.
   *
   * The result is not copied, and later commands may be applied before the caller sees it: don't return mutable state.
   * @param index the command's position in the log. It is unique and increasing, but not consecutive.
   */
  apply(command: Command, index: number): Result | Promise<Result>;

  /**
   * Serializes the state. This replica applies no commands until the data has been written to its disk. To avoid
   * pausing all at once, the replicas take their snapshots one at a time. If this method throws, the replica keeps its
   * log and emits `snapshotError`.
   */
  snapshot(): SnapshotData | Promise<SnapshotData>;

  /**
   * Replaces the whole state with the data of a snapshot, which another replica or an earlier version may have written.
   * To read it at once, use `json`, `text` or `buffer` from `node:stream/consumers`.
   */
  restore(data: Readable): void | Promise<void>;

  /**
   * Summarizes the state, to detect nondeterminism: a replica whose hash differs from the majority's stops. The result
   * may have any length. Called up to once per `stateCheckMs` (default: 1 s), and only after commands have been
   * applied.
   */
  hash?(): string | number | Uint8Array | Promise<string | number | Uint8Array>;

  /**
   * Identifies the state machine. A replica can't join a cluster, or restore a snapshot, whose state machine has a
   * different name. 1 to 64 characters from `A-Za-z0-9._-`. Default: "default".
   */
  readonly name?: string | undefined;

  /**
   * Hashes are compared only among replicas with the same version. Change it whenever new code would compute another
   * `hash`, given the same log.
   */
  readonly version?: string | number | undefined;
}

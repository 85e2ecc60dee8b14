import type { ClusterVersion, LogEntry } from "../raft/core/index.js";

export type Chunks = AsyncIterable<Uint8Array> | Iterable<Uint8Array>;

/** What backups and the offline tools need to know about an application's snapshots and commands. */
export interface StateFormat {
  /** `Application.name`, or undefined if the data does not reveal it. */
  readonly application: string | undefined;
  /**
   * Validates a state and copies what belongs in a backup.
   * @param write receives the copy in parts, each valid for as long as the chunk that was pushed.
   * @param successor if given, the copy is adapted to that new cluster.
   */
  copy(write: (bytes: Uint8Array) => void, successor?: Successor): StateSink<string>;
  /** Prints a state, one line per call of `print`. @param lengthsOnly print lengths instead of values. */
  dump(print: (line: string) => void, lengthsOnly: boolean): StateSink;
  /** Formats a command as `kind=NAME` and further fields. Returns null, or throws, if it can't be decoded. */
  formatCommand(command: Uint8Array, lengthsOnly: boolean): string | null;
  /** Returns the state after `entries`. Absent if only the application itself can apply its commands. */
  replay?(snapshot: Chunks | null, entries: readonly LogEntry[]): Promise<Chunks>;
}

/** Consumes a state in chunks of any size. Both methods throw SnapshotFormatError if it is malformed. */
export interface StateSink<Result = void> {
  push(chunk: Uint8Array): void;
  /** For a copy, returns a summary such as "2 keys". */
  finish(): Result;
}

/** A cluster that is being created from an old state. */
export interface Successor {
  /** The wall clock, in Unix ms. */
  readonly wallClock: () => number;
  readonly warn: (message: string) => void;
  /**
   * Continues the lineage of the old cluster, and returns the new cluster's version and ID. A state that records its
   * cluster calls this before it writes anything.
   * @param generation see `Members.generation`.
   */
  succeed(old: ClusterVersion, generation: number): ClusterVersion;
}

/** The storage that Raft needs. `WalPersister` implements it on a data directory. */
import type { Histogram } from "../../lib/measure.js";
import type { LogEntry, HardState, SnapshotMeta } from "../core/types.js";

/** What a data directory held when it was opened. */
export interface RecoveredState {
  readonly hardState: HardState;
  /** The newest undamaged snapshot, or null. */
  readonly snapshot: SnapshotMeta | null;
  /** Without a gap: the entries after the snapshot, and those before it that are still in the log. */
  readonly entries: readonly LogEntry[];
}

export interface SaveBatch {
  readonly hardState: HardState | null;
  /** These replace all entries of the log from the first one's index on. */
  readonly entries: readonly LogEntry[];
}

/** "local": of this node's own state machine; "received": sent by the leader. */
export type SnapshotKind = "local" | "received";

/** A snapshot being written; `openSnapshot` finds it after `commit` and not before. */
export interface SnapshotWriter {
  readonly meta: SnapshotMeta;
  /** Bytes written so far. */
  readonly size: number;
  /** Appends; resolves when the next chunk may come. The writer does not keep `chunk`. */
  write(chunk: Uint8Array): Promise<void>;
  /** Resolves when everything that was written is on the disk. `commit` does this, too. */
  sync(): Promise<void>;
  /** Resolves when the snapshot would survive a crash. */
  commit(): Promise<void>;
  /** Drops what was written. Safe after a failure, and twice; never rejects. */
  abort(): Promise<void>;
}

/** An open snapshot; it stays readable when a newer one replaces it. */
export interface SnapshotReader {
  readonly meta: SnapshotMeta;
  /** Bytes of the state, without the file's own header and trailer. */
  readonly size: number;
  /** Up to `length` bytes from `offset`; shorter only at the end. */
  read(offset: number, length: number): Promise<Uint8Array>;
  close(): Promise<void>;
}

/** The space on a data directory's disk at the last check. */
export interface DiskSpace {
  readonly directory: string;
  readonly freeBytes: number;
  readonly reserveBytes: number;
  /** Free bytes at which `isLow` ends; more than the reserve. */
  readonly resumeBytes: number;
  readonly isLow: boolean;
}

/**
 * Durable term, vote, log and snapshots of one node.
 *
 * A failed write or sync is final: `onFailure` is called once, no callback of `save` runs after
 * it, and every later call fails. The owner stops the node.
 */
export interface Persister {
  readonly recovered: RecoveredState;
  /** Bytes of the largest command that an entry may hold. */
  readonly maxCommandBytes: number;
  /** Bytes of the log records that have not been compacted away. */
  readonly logBytes: number;
  /** Syncs of the log since the start. */
  readonly logSyncs: number;
  /** How long each write of the log and its sync have taken together. */
  readonly syncTimes: Histogram;
  /** For how long the write in progress has lasted; 0 without one. */
  readonly syncingMs: number;
  /** Grows whenever the disk has done something for the log, so a disk that hangs is noticed. */
  readonly diskSteps: number;
  /** Set by the owner; gets the error that stopped the persister. */
  onFailure: (error: Error) => void;
  readonly space: DiskSpace;
  /** Set by the owner; called when `space.isLow` changes. */
  onSpace: (space: DiskSpace) => void;

  /**
   * Makes a batch durable. Batches become durable in the order of the calls; those of one turn
   * share a write and a sync (group commit). `onDurable` runs later, never within this call.
   */
  save(batch: SaveBatch, onDurable: () => void): void;

  /** Starts a new snapshot file. Of each kind there may be one at a time. */
  createSnapshot(meta: SnapshotMeta, kind: SnapshotKind): Promise<SnapshotWriter>;
  /** The newest committed snapshot, or null. */
  openSnapshot(): Promise<SnapshotReader | null>;

  /**
   * Deletes the log files that only hold entries up to `throughIndex`, which is at most
   * `meta.index`. The snapshot `meta` must be committed.
   */
  compact(meta: SnapshotMeta, throughIndex: number): Promise<void>;
  /**
   * Empties the log after a received snapshot `meta` was committed and accepted; the next entry
   * saved is `meta.index + 1`. Takes its place in the order of `save`, and resolves when the empty
   * log is durable.
   */
  resetLog(meta: SnapshotMeta): Promise<void>;

  /** Waits for what was saved, then closes the files and unlocks the directory. */
  close(): Promise<void>;
}

import type { ClusterVersion } from "./core/types.js";
import type { SnapshotReader } from "./persister/persister.js";

/** A committed command. The first command of each leader's term is `RaftConfig.noop`. */
export interface CommandMsg {
  readonly commandValid: true;
  readonly snapshotValid: false;
  readonly command: Uint8Array;
  readonly commandIndex: number;
  readonly commandTerm: number;
  /**
   * Set if this entry upgrades the cluster version, in which case `command` is empty. The new version applies to
   * subsequent entries, and state machine snapshots must include it.
   */
  readonly clusterVersion?: ClusterVersion;
}

/**
 * Instructs the state machine to load a snapshot, either after a restart or because the leader sent one. Call
 * `Raft.condInstallSnapshot` first.
 */
export interface SnapshotMsg {
  readonly commandValid: false;
  readonly snapshotValid: true;
  readonly snapshotIndex: number;
  readonly snapshotTerm: number;
  /**
   * Opens the latest snapshot on disk. It may be newer than this message, so skip all commands up to its `meta.index`.
   */
  readonly open: () => Promise<SnapshotReader>;
}

/** A message from Raft to the state machine. Messages are delivered in log order. */
export type ApplyMsg = CommandMsg | SnapshotMsg;

import type { Configuration } from "./configuration.js";
import type { PeerPolicy } from "./peerPolicy.js";
import type { ReplicationLimits } from "./progress.js";
import type { LogEntry, HardState, SnapshotMeta } from "./types.js";

/** The slowest disk sync with which a cluster must still elect a leader, keep it, and commit. */
export const maxSyncMs = 5_000;

export interface CoreOptions extends ReplicationLimits {
  readonly heartbeatMs: number;
  readonly minElectionTimeoutMs: number;
  readonly maxElectionTimeoutMs: number;
  readonly maxAppendEntries: number;
  readonly maxUncommittedBytes: number;
  /** With "lease", `RaftCore.leaseRead` works, and a restarted node upholds the lease it may have granted. */
  readonly readMode: "readIndex" | "lease";
  /** By how much the rates of two nodes' clocks may differ, in millionths. */
  readonly maxLeaseClockDriftPpm: number;
  /** The command of the entry that each new leader logs first. */
  readonly noop: Uint8Array;
  /** Uniform in [0, 1); the core's only randomness. */
  readonly random: () => number;
  /** The newest version of the cluster that this program knows; 1 by default. */
  readonly knownVersion?: number;
  /** `plainPolicy` unless there may be C++ nodes in the cluster. */
  readonly peerPolicy?: PeerPolicy | undefined;
}

/** What a node starts from: its cluster, and what its disk held. */
export interface CoreStart {
  /** Counts until the log names the members. */
  readonly configuration: Configuration;
  readonly hardState: HardState;
  /** Index and term 0 where there is none. */
  readonly snapshot: SnapshotMeta;
  readonly entries: readonly LogEntry[];
}

export type ProposeResult =
  | { readonly outcome: "accepted"; readonly lastIndex: number; readonly term: number }
  | { readonly outcome: "notLeader" | ProposeRejection };

/** Why a leader takes no command at the moment. */
export type ProposeRejection = "overloaded" | "handingOver" | "diskIsLow";

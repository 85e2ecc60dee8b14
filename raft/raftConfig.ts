import type { RaftEnvironment } from "../lib/environment.js";
import type { Logger } from "../lib/logger.js";
import type { FollowerStatus, Member, Members, PeerPolicy, SoftState } from "./core/index.js";
import type { RaftOptions } from "./options.js";
import type { RaftPeer } from "./raftPeer.js";

export interface RaftConfig {
  readonly options?: Partial<RaftOptions>;
  /** The no-op command that a leader appends at the start of its term. Empty by default. */
  readonly noop?: Uint8Array;
  /**
   * Set to `CppCluster.policy` if the cluster may contain C++ nodes. `readMode` must then be "readIndex", because a C++
   * node can be elected while this node holds a lease.
   */
  readonly peerPolicy?: PeerPolicy | undefined;
  /**
   * The highest cluster version that this binary supports; 1 by default. The leader upgrades the cluster once all
   * members support a newer version. See `Raft.clusterVersion`.
   */
  readonly knownVersion?: number;
  /**
   * The initial members of a new cluster, or the member list received on joining. Used until the log contains a
   * membership entry. Default: all `peers` passed to `Raft.init` are voters.
   */
  readonly members?: Members;
  /** Creates the client for a member that was not passed to `Raft.init`. Required for membership changes. */
  readonly connect?: (member: Member) => RaftPeer;
  readonly environment?: RaftEnvironment;
  readonly log?: Logger;
}

/** The result of `Raft.start`. */
export interface StartResult {
  /** The index that the command will have if it is committed, or -1 if it was rejected. */
  readonly index: number;
  readonly term: number;
  readonly isLeader: boolean;
  /**
   * The reason why the leader rejected the command. "overloaded": too much data is uncommitted; retry shortly.
   * "tooLarge": the command exceeds `Raft.maxCommandBytes`.
   */
  readonly rejection: "overloaded" | "diskIsLow" | "handingOver" | "tooLarge" | null;
}

export interface RaftStatus extends SoftState {
  readonly commitIndex: number;
  readonly lastLogIndex: number;
  readonly firstLogIndex: number;
  readonly snapshotIndex: number;
  readonly followers: readonly FollowerStatus[];
}

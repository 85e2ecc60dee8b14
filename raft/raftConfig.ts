import type { RaftEnvironment } from "../lib/environment.js";
import type { Logger } from "../lib/logger.js";
import type { FollowerStatus, Member, Members, PeerPolicy, SoftState } from "./core/index.js";
import type { RaftOptions } from "./options.js";
import type { RaftPeer } from "./raftPeer.js";

export interface RaftConfig {
  readonly options?: Partial<RaftOptions>;
  /** The command that opens a leader's term; empty by default. */
  readonly noop?: Uint8Array;
  /**
   * `CppCluster.policy` if there may be C++ nodes in the cluster; `readMode` must be "readIndex" then,
   * because a C++ node may be elected while this node holds a lease.
   */
  readonly peerPolicy?: PeerPolicy | undefined;
  /**
   * The newest version of the cluster that this program knows; 1 by default. Once all members know a newer
   * one, the leader raises the version of the cluster to it: see `Raft.clusterVersion`.
   */
  readonly knownVersion?: number;
  /**
   * The members of a new cluster, or those that a node was told when it joined. They count until the log names
   * the members. Default: all `peers` of `Raft.init` vote.
   */
  readonly members?: Members;
  /** Makes the stub of a member that `Raft.init` did not get. Default: the members can't change. */
  readonly connect?: (member: Member) => RaftPeer;
  readonly environment?: RaftEnvironment;
  readonly log?: Logger;
}

/** What `Raft.start` returns. */
export interface StartResult {
  /** The index that the command will have if it is committed; -1 if it was refused. */
  readonly index: number;
  readonly term: number;
  readonly isLeader: boolean;
  /**
   * Why this node refused the command although it leads. "overloaded": too many bytes are uncommitted
   * yet, try again soon. "tooLarge": the command has more than `Raft.maxCommandBytes` bytes.
   */
  readonly refusal: "overloaded" | "diskIsLow" | "handingOver" | "tooLarge" | null;
}

export interface RaftStatus extends SoftState {
  readonly commitIndex: number;
  readonly lastLogIndex: number;
  readonly firstLogIndex: number;
  readonly snapshotIndex: number;
  readonly followers: readonly FollowerStatus[];
}

import type { RaftEnvironment } from "../lib/environment.js";
import type { Logger } from "../lib/logger.js";
import { checkOptionNames, type OptionNames } from "../lib/optionNames.js";
import type { FollowerStatus, Member, Members, PeerPolicy, SoftState } from "./core/index.js";
import { raftDefaults, type RaftOptions } from "./options.js";
import type { RaftPeer } from "./raftPeer.js";

/** Options of the `Raft` constructor. */
export interface RaftConfig {
  /** Overrides of the default timing and limits. */
  readonly options?: Partial<RaftOptions>;
  /** The no-op command that a leader appends at the start of its term. Empty by default. */
  readonly noop?: Uint8Array;
  /**
   * Set to `CppCluster.policy` if the cluster may contain C++ nodes. `readMode` must then be "readIndex", because a C++
   * node can be elected while this node holds a lease.
   * @internal
   */
  readonly peerPolicy?: PeerPolicy | undefined;
  /**
   * The highest cluster version that this binary supports; 1 by default. A new cluster starts at it. See
   * `Raft.clusterVersion`.
   * @internal
   */
  readonly knownVersion?: number;
  /**
   * The initial members of a new cluster, or the member list received on joining. Used until the log contains a
   * membership entry. Default: all `peers` passed to `Raft.init` are voters.
   * @internal
   */
  readonly members?: Members;
  /**
   * Creates the client for a member that was not passed to `Raft.init`. Required for membership changes.
   * @internal
   */
  readonly connect?: (member: Member) => RaftPeer;
  /** @internal */
  readonly environment?: RaftEnvironment;
  /** Receives the node's log output. Default: nothing is logged. */
  readonly log?: Logger;
}

const configNames: OptionNames<RaftConfig> = {
  options: true,
  noop: true,
  peerPolicy: true,
  knownVersion: true,
  members: true,
  connect: true,
  environment: true,
  log: true,
};

/** @throws TypeError for an unknown name. */
export function checkRaftConfig(config: RaftConfig): void {
  const misplaced = Object.keys(raftDefaults).find((name) => name in Object(config));
  if (misplaced !== undefined)
    throw new TypeError(
      `Raft option "${misplaced}" belongs in options: new Raft({ options: { ${misplaced} } })`,
    );
  checkOptionNames("Raft", config, configNames);
}

/** The result of `Raft.start`. */
export interface StartResult {
  /** The index that the command will have if it is committed, or -1 if it was rejected. */
  readonly index: number;
  /** The node's current term, or 0 if it is not running. */
  readonly term: number;
  /** Whether this node is the leader. A leader may still reject the command: see `rejection`. */
  readonly isLeader: boolean;
  /**
   * Why the leader rejected the command; otherwise null. "overloaded": too much data is uncommitted; retry shortly.
   * "diskIsLow": its disk is nearly full. "handingOver": it is transferring leadership. "tooLarge": the command exceeds
   * `Raft.maxCommandBytes`.
   */
  readonly rejection: "overloaded" | "diskIsLow" | "handingOver" | "tooLarge" | null;
}

/** The result of `Raft.status`. */
export interface RaftStatus extends SoftState {
  /** The highest log index that this node knows to be committed. */
  readonly commitIndex: number;
  /** Index of the newest entry, which may be uncommitted. */
  readonly lastLogIndex: number;
  /** Index of the oldest entry that has not been compacted. */
  readonly firstLogIndex: number;
  /** Index of the last entry in the latest snapshot, or 0 if there is none. */
  readonly snapshotIndex: number;
  /** Replication progress by follower. Empty unless this node is the leader. */
  readonly followers: readonly FollowerStatus[];
}

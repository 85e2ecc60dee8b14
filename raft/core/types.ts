/**
 * Input and output types of the Raft core. Times are in milliseconds on the driver's monotonic clock. Node IDs are
 * non-negative integers.
 */

import type { Members } from "./members.js";

export interface LogEntry {
  readonly index: number;
  readonly term: number;
  readonly command: Uint8Array;
  /** The `EntryType` of an internal Raft entry; absent for state machine commands. */
  readonly type?: number;
}

/** What the core needs to know about a non-empty range of entries that are only on disk. */
export interface EvictedEntries {
  /** The first entry of each term, starting with the first entry of the range. */
  readonly terms: readonly { readonly index: number; readonly term: number }[];
  /** The entries that have a `type`. */
  readonly typed: readonly LogEntry[];
  readonly lastIndex: number;
}

/**
 * Determines which entry formats may be written to the log: a new feature is used only once all members
 * support it. Version 1 is C++-compatible mode and has no version entry.
 */
export interface ClusterVersion {
  readonly version: number;
  /** `Members.clusterId` as 16 bytes, for the state machine. */
  readonly id: Uint8Array;
}

/** State that must be durable before any message that depends on it is sent (Raft Figure 2). */
export interface HardState {
  readonly term: number;
  /** The candidate that this node voted for in `term`, or -1. */
  readonly votedFor: number;
  /** True while this node is not allowed to vote. See `Joining`. */
  readonly joining?: boolean;
}

/**
 * An entry that is known to be committed. It is persisted lazily, so that a restarted node can apply its log without a
 * leader. It applies only to a log that has this index with this term, and therefore the same prefix (Raft §5.3).
 */
export interface CommitHint {
  readonly index: number;
  readonly term: number;
}

/** Snapshot metadata, as of the last log entry that the snapshot includes. */
export interface SnapshotMeta {
  /** The entry's position in the log. */
  readonly index: number;
  /** The term in which the entry was appended. */
  readonly term: number;
  /** The cluster version as of this entry; absent for version 1. @internal */
  readonly clusterVersion?: ClusterVersion;
  /** The member list as of this entry; absent if the log has no membership entry yet. @internal */
  readonly members?: Members;
}

/** A node's role. A pre-candidate checks that it could win before it starts an election (thesis §9.6). */
export type RaftRole = "follower" | "pre-candidate" | "candidate" | "leader";

/**
 * How the leader replicates to a follower: "probe" searches for the last matching entry, "replicate" pipelines new
 * entries, and "snapshot" sends a snapshot.
 */
export type ProgressState = "probe" | "replicate" | "snapshot";

/**
 * The leader's per-request state. The driver passes it back with the reply, so a reply does not have to identify the
 * entries that it acknowledges (replies from C++ nodes do not).
 */
export interface AppendContext {
  /** The term in which the request was sent. */
  readonly term: number;
  readonly prevLogIndex: number;
  /** The index that a successful reply acknowledges: the request's last entry, or `prevLogIndex`. */
  readonly lastIndex: number;
  /** Total size of the request's entries, in bytes. */
  readonly bytes: number;
  /** Total size of all in-flight entries, including this request's. They must arrive before the reply is sent. */
  readonly inflightBytes: number;
  /** True for a heartbeat on the separate connection. It may overtake entries and does not acknowledge them. */
  readonly mayOvertake: boolean;
  /** True for a heartbeat whose only purpose is to report the commit index. The core does not need its reply. */
  readonly isCommitNotice: boolean;
  /** See `Progress.rejectionProvesLoss`. */
  readonly provesLoss: boolean;
  /** The read round that was open when the request was sent (thesis §6.4). */
  readonly readRound: number;
  /** Send time in ms. An acknowledgment confirms leadership as of this time. */
  readonly sentAt: number;
  /** The request's sequence number, per follower and term. */
  readonly sequence: number;
}

export interface AppendEntries {
  readonly type: "AppendEntries";
  readonly term: number;
  /** The leader's ID. */
  readonly from: number;
  readonly prevLogIndex: number;
  readonly prevLogTerm: number;
  readonly entries: readonly LogEntry[];
  readonly leaderCommit: number;
  /**
   * Admits a joining node by echoing its nonce, once it has every entry that it may have acknowledged. `lostEntries`
   * means that the receiver has lost acknowledged entries and must rejoin.
   */
  readonly admits?: number | undefined;
}

export interface AppendEntriesReply {
  readonly type: "AppendEntriesReply";
  readonly term: number;
  readonly success: boolean;
  /** On rejection, the next index that the leader should send (Raft §5.3). See `backtrack`. */
  readonly updateNextIndex: number;
  /** The nonce of a joining node. Its replies do not count toward a quorum. */
  readonly joining?: number | undefined;
  /** True if the follower should not be the target of a leadership transfer. See `RaftCore.setDiskIsLow`. */
  readonly avoidLeadership?: boolean | undefined;
}

export interface RequestVote {
  readonly type: "RequestVote";
  readonly term: number;
  readonly from: number;
  readonly lastLogIndex: number;
  readonly lastLogTerm: number;
  readonly preVote: boolean;
  readonly leadershipTransfer: boolean;
}

export interface RequestVoteReply {
  readonly type: "RequestVoteReply";
  readonly term: number;
  readonly voteGranted: boolean;
  /** For C++ nodes: 1 = rejected (already voted, or log not up to date), 2 = stale term, 3 = granted. */
  readonly voteState: number;
}

export interface TimeoutNow {
  readonly type: "TimeoutNow";
  readonly term: number;
  readonly from: number;
}

export interface TimeoutNowReply {
  readonly type: "TimeoutNowReply";
  readonly term: number;
}

/** One chunk of a snapshot sent to a follower. See `raftRPC.proto`. */
export interface InstallSnapshot {
  readonly type: "InstallSnapshot";
  readonly term: number;
  readonly from: number;
  readonly lastIncludedIndex: number;
  readonly lastIncludedTerm: number;
  /** The cluster version of the snapshot: see `SnapshotMeta`. */
  readonly clusterVersion?: ClusterVersion;
  readonly members?: Members;
  readonly offset: number;
  readonly totalSize: number;
  readonly done: boolean;
  readonly data: Uint8Array;
}

export interface InstallSnapshotReply {
  readonly type: "InstallSnapshotReply";
  readonly term: number;
  readonly accepted: boolean;
  readonly nextOffset: number;
}

/** A request to send. The driver passes `context` back with the reply. */
export type OutgoingRequest =
  | { readonly to: number; readonly request: AppendEntries; readonly context: AppendContext }
  | { readonly to: number; readonly request: RequestVote }
  | { readonly to: number; readonly request: TimeoutNow };

export type Reply = AppendEntriesReply | RequestVoteReply | InstallSnapshotReply | TimeoutNowReply;

/** A reply to send. `replyTo` is the token that the driver passed to the core with the request. */
export interface OutgoingReply {
  readonly replyTo: number;
  readonly reply: Reply;
}

/** Instructs the driver to send the latest snapshot to a follower that needs compacted entries. */
export interface SnapshotTransfer {
  readonly to: number;
  readonly term: number;
}

/**
 * Instructs the driver to read evicted entries for follower `to`, and to pass them to `RaftCore.entriesFetched`. It may
 * stop before `through`.
 */
export interface EntryFetch {
  readonly to: number;
  readonly term: number;
  readonly from: number;
  readonly through: number;
}

/** Reads that may be served as soon as the state machine has applied `index` (thesis §6.4). */
export interface ReadState {
  /** The round returned by `requestRead`. All earlier rounds are confirmed as well. */
  readonly round: number;
  readonly index: number;
}

/** A lease-based read in progress, as returned by `Raft.leaseRead`. */
export interface LeaseRead {
  /** The state machine must apply this index before serving the read. */
  readonly index: number;
  /** The term of the lease. */
  readonly term: number;
}

/** Volatile node state that is reported to observers. */
export interface SoftState {
  /** Only a leader accepts proposals. */
  readonly role: RaftRole;
  /** The latest term that the node has seen. */
  readonly term: number;
  /** ID of the leader of `term`, or -1. */
  readonly leader: number;
  /** Set if a leader stepped down without seeing a higher term. */
  readonly steppedDown?: "disk stalled" | "quorum lost";
}

/**
 * A batch of work for the driver. Messages that can be sent immediately and messages that must wait for persistence are
 * in separate fields, so that a driver cannot confuse them.
 */
export interface Ready {
  /** Nonzero if there is state to persist. Pass it to `RaftCore.persisted` once the state is durable. */
  readonly saveId: number;
  /** The hard state to persist, or null if it is unchanged. */
  readonly hardState: HardState | null;
  /**
   * A received snapshot, already on disk, that replaces the entire log and the state machine's state. It must be
   * processed before `entries` are persisted.
   */
  readonly snapshot: SnapshotMeta | null;
  /** Entries to persist. They overwrite any stored entries at or after the first entry's index. */
  readonly entries: readonly LogEntry[];
  /** Can be sent immediately. */
  readonly requests: readonly OutgoingRequest[];
  readonly replies: readonly OutgoingReply[];
  readonly snapshots: readonly SnapshotTransfer[];
  readonly fetches: readonly EntryFetch[];
  /** Must not be sent until this save and all earlier saves are durable. */
  readonly requestsAfterPersist: readonly OutgoingRequest[];
  readonly repliesAfterPersist: readonly OutgoingReply[];
  /** Entries up to this index may be applied. */
  readonly commitIndex: number;
  readonly reads: readonly ReadState[];
  /** True if leadership was lost, in which case all pending reads must fail. */
  readonly readsLost: boolean;
  /** Null if unchanged. */
  readonly softState: SoftState | null;
}

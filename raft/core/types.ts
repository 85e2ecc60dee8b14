/**
 * The data that goes into the Raft core and comes out of it. Times are milliseconds of the monotonic
 * clock that the driver reads; a node id is any number from 0 on.
 */

import type { Members } from "./members.js";

/** One entry of the log. */
export interface LogEntry {
  readonly index: number;
  readonly term: number;
  readonly command: Uint8Array;
  /** An `EntryType` of Raft's own; absent for a command of the state machine. */
  readonly type?: number;
}

/**
 * What the nodes of a cluster may write into its log: a node uses something new only once all members
 * know it. Version 1 is the C++-compatible mode, and never has an entry.
 */
export interface ClusterVersion {
  readonly version: number;
  /**
   * 16 random bytes that distinguish this cluster from others. The first version entry sets them.
   */
  readonly id: Uint8Array;
}

/** The state that must be on disk before a message reveals it (Raft Figure 2, persistent state). */
export interface HardState {
  readonly term: number;
  /** The node voted for in `term`, or -1. */
  readonly votedFor: number;
  /** True while this node does not vote: see `Joining`. */
  readonly joining?: boolean;
}

/** The last log entry that a snapshot includes. */
export interface SnapshotMeta {
  readonly index: number;
  readonly term: number;
  /** The version of the cluster after this entry; absent for version 1. */
  readonly clusterVersion?: ClusterVersion;
  /** The members of the cluster after this entry; absent while the log has no record of them. */
  readonly members?: Members;
}

export type RaftRole = "follower" | "pre-candidate" | "candidate" | "leader";

/** How a leader sends to one follower: see `Progress`. */
export type ProgressState = "probe" | "replicate" | "snapshot";

/**
 * What a leader remembers of a request until the reply comes. The driver hands it back with the reply,
 * so replies need not name the entries that they acknowledge; those of C++ nodes don't.
 */
export interface AppendContext {
  /** The term in which the request was sent. */
  readonly term: number;
  readonly prevLogIndex: number;
  /** Index of the last entry in the request, or `prevLogIndex`: what a success acknowledges. */
  readonly lastIndex: number;
  /** Bytes of the entries in the request. */
  readonly bytes: number;
  /** Bytes of all unanswered entries, these included: they have to arrive before the reply can come. */
  readonly inflightBytes: number;
  /** A heartbeat on a connection of its own. It may overtake entries, and says nothing about them. */
  readonly mayOvertake: boolean;
  /** See `Progress.refusalProvesLoss`. */
  readonly provesLoss: boolean;
  /** The read round that was open when the request was sent (thesis §6.4). */
  readonly readRound: number;
  /** When the request was sent, in ms: an acknowledgement proves leadership as of this moment. */
  readonly sentAt: number;
  /** Numbers the requests to this follower in this term. */
  readonly sequence: number;
}

export interface AppendEntries {
  readonly type: "AppendEntries";
  readonly term: number;
  /** The leader. */
  readonly from: number;
  readonly prevLogIndex: number;
  readonly prevLogTerm: number;
  readonly entries: readonly LogEntry[];
  readonly leaderCommit: number;
  /**
   * To a joining node, its nonce: this node has all entries that it may have acknowledged, and votes
   * again. Or `lostEntries`: the receiver has lost entries that it had acknowledged, and must join.
   */
  readonly admits?: number | undefined;
}

export interface AppendEntriesReply {
  readonly type: "AppendEntriesReply";
  readonly term: number;
  readonly success: boolean;
  /** In a refusal, the entry that the leader should send next (Raft §5.3): see `backtrack`. */
  readonly updateNextIndex: number;
  /** The nonce of a joining node, whose replies count for no majority. */
  readonly joining?: number | undefined;
  /** True when the follower should not be chosen to take over leadership: see `RaftCore.setDiskIsLow`. */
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
  /** For C++ nodes: 1 refused because of an earlier vote or the log, 2 stale term, 3 granted. */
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

/** One chunk of a snapshot on its way to a follower: see `raftRPC.proto`. */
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

/** A request to send. The driver hands `context` back with the reply. */
export type OutgoingRequest =
  | { readonly to: number; readonly request: AppendEntries; readonly context: AppendContext }
  | { readonly to: number; readonly request: RequestVote }
  | { readonly to: number; readonly request: TimeoutNow };

export type Reply = AppendEntriesReply | RequestVoteReply | InstallSnapshotReply | TimeoutNowReply;

/** A reply to send. `replyTo` is the number that the driver gave the core with the request. */
export interface OutgoingReply {
  readonly replyTo: number;
  readonly reply: Reply;
}

/** A follower needs entries that are compacted, so the driver must send it the newest snapshot. */
export interface SnapshotTransfer {
  readonly to: number;
  readonly term: number;
}

/** Reads that may be served as soon as the state machine has applied `index` (thesis §6.4). */
export interface ReadState {
  /** What `requestRead` returned; earlier rounds are confirmed with it. */
  readonly round: number;
  readonly index: number;
}

/** A read under a lease: see `RaftCore.leaseRead`. */
export interface LeaseRead {
  /** The state machine must have applied this index before it is read. */
  readonly index: number;
  /** The term of the lease. */
  readonly term: number;
}

/** The state of a node that observers are told of. */
export interface SoftState {
  readonly role: RaftRole;
  readonly term: number;
  /** Id of the leader of `term`, or -1. */
  readonly leader: number;
  /** Why a leader became a follower although it knows of no newer term. */
  readonly steppedDown?: "its disk stalls" | "no quorum answers";
}

/**
 * Everything that the driver has to do. Messages that may leave at once and messages that must wait for
 * the disk are in different fields, so that a driver can't confuse them.
 */
export interface Ready {
  /** Not 0 if there is something to save; `RaftCore.persisted` gets this number back. */
  readonly saveId: number;
  /** To be saved; null if it did not change. */
  readonly hardState: HardState | null;
  /**
   * A received snapshot that replaces the whole log, before `entries` are saved, and the state of the
   * state machine. The snapshot itself is on disk already.
   */
  readonly snapshot: SnapshotMeta | null;
  /** To be saved. These replace all entries of the saved log from the first one's index on. */
  readonly entries: readonly LogEntry[];
  /** May leave at once. */
  readonly requests: readonly OutgoingRequest[];
  readonly replies: readonly OutgoingReply[];
  readonly snapshots: readonly SnapshotTransfer[];
  /** May leave only once this save and all earlier ones are durable. */
  readonly requestsAfterPersist: readonly OutgoingRequest[];
  readonly repliesAfterPersist: readonly OutgoingReply[];
  /** Entries up to this index may be applied. */
  readonly commitIndex: number;
  readonly reads: readonly ReadState[];
  /** Leadership was lost, so no read that was requested before can be confirmed any more. */
  readonly readsLost: boolean;
  /** Null if it did not change. */
  readonly softState: SoftState | null;
}

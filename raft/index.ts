/**
 * The bare `Raft` class of the C++ original, and its `applyChan`. Most applications use `startReplica`.
 * @module
 */
export { ApplyChan, type ApplyChanLimits, type ApplyConsumer } from "./applyChan.js";
export type { ApplyMsg, CommandMsg, SnapshotMsg } from "./applyMsg.js";
export type { FollowerStatus } from "./core/leader.js";
export type { LeaseRead, ProgressState, RaftRole, SnapshotMeta, SoftState } from "./core/types.js";
export type { RaftOptions } from "./options.js";
export { Raft } from "./raft.js";
export type { RaftConfig, RaftStatus, StartResult } from "./raftConfig.js";
export type { RaftPeer } from "./raftPeer.js";

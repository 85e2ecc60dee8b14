/**
 * The bare `Raft` class of the C++ original, with its storage and transport. Most applications use `startReplica`.
 * @module
 */
export { ApplyChan, type ApplyChanLimits, type ApplyConsumer } from "./applyChan.js";
export type { ApplyMsg, CommandMsg, SnapshotMsg } from "./applyMsg.js";
export type { FollowerStatus } from "./core/leader.js";
export type { LeaseRead, ProgressState, RaftRole, SnapshotMeta, SoftState } from "./core/types.js";
export { raftDefaults, type RaftOptions } from "./options.js";
export type { Persister, SnapshotReader } from "./persister/persister.js";
export type { StorageOptions } from "./persister/options.js";
export { StorageError } from "./persister/disk/storageError.js";
export { WalPersister, type WalPersisterOptions } from "./persister/walPersister.js";
export { ClusterKey } from "./transport/clusterKey.js";
export type { NodeCredentials } from "./transport/nodeCredentials.js";
export { NodeHandshake } from "./transport/nodeHandshake.js";
export type { NodeHandshakeOptions } from "./transport/nodeHello.js";
export { Raft } from "./raft.js";
export type { RaftConfig, RaftStatus, StartResult } from "./raftConfig.js";
export type { RaftPeer } from "./raftPeer.js";
export { RaftRpcUtil, type PeerOptions, type RaftRpcUtilOptions } from "./raftRpcUtil.js";
export { RaftService } from "./raftService.js";

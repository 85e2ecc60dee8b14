/**
 * Runs a node inside your application: `startNode` for the key-value store, and `startReplica` for your own state
 * machine. Also exports everything in `mprpc-raft/clerk` and `mprpc-raft/recipes`.
 * @module
 */
export * from "../clerk/index.js";
export * from "../clerk/recipes/index.js";
export { SplitBrainError } from "../lib/splitBrainError.js";
export { RemovedError } from "../cluster/node/removedError.js";
export { StateDivergedError } from "../cluster/replica/stateChecks.js";
export { ConfigError } from "../lib/configError.js";
export type { Logger } from "../lib/logger.js";
export {
  StorageError,
  storageErrorCodes,
  type StorageErrorCode,
} from "../lib/files/storageError.js";
export type { NodeEvents } from "./publicHandle.js";
export type { NodeRole } from "./clusterLink.js";
export type { EmbedOptions } from "./options.js";
export {
  createNode,
  startNode,
  type EmbeddedNode,
  type StartNodeOptions,
  type StoreSettings,
} from "./startNode.js";
export type { ReplicaCallOptions, ReplicaCalls } from "./machine/replicatedMachine.js";
export {
  CommandRejectedError,
  type SnapshotChunk,
  type SnapshotData,
  type StateMachine,
} from "./machine/stateMachine.js";
export {
  startReplica,
  type Replica,
  type ReplicaSettings,
  type StartReplicaOptions,
} from "./startReplica.js";

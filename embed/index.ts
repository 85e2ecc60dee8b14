export * from "../clerk/index.js";
export { RemovedError } from "../cluster/process/storageExitCode.js";
export { StateDivergedError } from "../cluster/replica/stateChecks.js";
export { ConfigError } from "../lib/configError.js";
export type { Logger } from "../lib/logger.js";
export { StorageError } from "../raft/persister/disk/storageError.js";
export { NodeClosedError, type NodeEvents } from "./nodeWorker.js";
export type { EmbedOptions } from "./options.js";
export { startNode, type EmbeddedNode, type StartNodeOptions } from "./startNode.js";

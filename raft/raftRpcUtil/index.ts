/**
 * Carries the messages of `Raft` nodes over mprpc: `RaftRpcUtil` sends them, `RaftService` receives them, and
 * `NodeHandshake` authenticates their connections.
 * @module
 */
export { ClusterKey } from "../transport/clusterKey.js";
export type { NodeCredentials } from "../transport/nodeCredentials.js";
export { NodeHandshake } from "../transport/nodeHandshake.js";
export type { NodeHandshakeOptions } from "../transport/nodeHello.js";
export { RaftRpcUtil, type PeerOptions, type RaftRpcUtilOptions } from "./raftRpcUtil.js";
export { RaftService } from "./raftService.js";

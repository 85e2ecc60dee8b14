/**
 * Carries the messages of `Raft` nodes over mprpc: `RaftRpcUtil` sends them, `RaftService` receives them, and
 * `NodeHandshake` authenticates their connections.
 * @module
 */
export type {
  AppendEntries,
  AppendEntriesReply,
  InstallSnapshot,
  InstallSnapshotReply,
  LogEntry,
  RequestVote,
  RequestVoteReply,
} from "../core/types.js";
export type { NodeCredentials } from "../handshake/nodeCredentials.js";
export { NodeHandshake } from "../handshake/nodeHandshake.js";
export type { NodeHandshakeOptions } from "../handshake/nodeHello.js";
export { RaftRpcUtil, type PeerOptions, type RaftRpcUtilOptions } from "./raftRpcUtil.js";
export { RaftService } from "./raftService.js";

import type {
  AppendEntries,
  AppendEntriesReply,
  InstallSnapshot,
  InstallSnapshotReply,
  RequestVote,
  RequestVoteReply,
  TimeoutNow,
  TimeoutNowReply,
} from "./core/types.js";
import type { UnaryChannel } from "../rpc/api/service.js";

/**
 * Another node of the cluster. Each method sends one request, and later calls `done` exactly once: with
 * the reply, or with null if none came in time. AppendEntries with entries, and chunks of a snapshot,
 * arrive in the order in which they were sent, or not at all. All other requests are small and may
 * overtake these; an AppendEntries without entries is a heartbeat.
 */
export interface RaftPeer {
  /** Bytes of the largest command that fits into a request; undefined: there is no limit. */
  readonly maxCommandBytes?: number | undefined;
  /** @param inflightBytes bytes that must arrive before the reply can come, this request included. */
  AppendEntries(
    request: AppendEntries,
    done: (reply: AppendEntriesReply | null) => void,
    inflightBytes?: number,
  ): void;
  RequestVote(request: RequestVote, done: (reply: RequestVoteReply | null) => void): void;
  InstallSnapshot(
    request: InstallSnapshot,
    done: (reply: InstallSnapshotReply | null) => void,
    inflightBytes?: number,
  ): void;
  TimeoutNow(request: TimeoutNow, done: (reply: TimeoutNowReply | null) => void): void;
  /**
   * Asks the node, as the leader, for the index of a linearizable read. `done` gets -1 if the node does not
   * lead or does not answer. Without this method, only the leader can serve such reads.
   * @param from the node that asks.
   */
  ReadIndex?(from: number, done: (index: number) => void): void;
  /**
   * Checks that the node responds now. Resolves to the reason why it does not, or to "". Never rejects.
   * @param from the node that asks.
   */
  probe?(from: number): Promise<string>;
  /** Makes missing connections at once, without waiting for the time of the next attempt. */
  connectNow?(): void;
  /** Closes all connections and makes new ones, so that the node must authenticate again. */
  reconnect?(): void;
  /** For small calls of other services of the node; undefined for a C++ node. */
  readonly channel?: UnaryChannel;
  /** Set by `Raft`; called when the node's process is known to have ended. */
  onDown: () => void;
  close(): void;
}

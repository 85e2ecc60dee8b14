import type {
  AppendEntries,
  AppendEntriesReply,
  InstallSnapshot,
  InstallSnapshotReply,
  RequestVote,
  RequestVoteReply,
  TimeoutNow,
  TimeoutNowReply,
} from "../raft/core/types.js";
import { RaftRpcUtil, type RaftRpcUtilOptions } from "../raft/raftRpcUtil.js";

type ReplyCallback<Reply> = (reply: Reply | null) => void;

/** A peer connection that can simulate a network partition by dropping all requests. */
export class PartitionablePeer extends RaftRpcUtil {
  readonly #isPartitioned: () => boolean;

  constructor(options: RaftRpcUtilOptions, isPartitioned: () => boolean) {
    super(options);
    this.#isPartitioned = isPartitioned;
  }

  override AppendEntries(
    request: AppendEntries,
    done: ReplyCallback<AppendEntriesReply>,
    inflightBytes?: number,
  ): void {
    if (this.#isPartitioned()) setImmediate(done, null);
    else super.AppendEntries(request, done, inflightBytes);
  }

  override RequestVote(request: RequestVote, done: ReplyCallback<RequestVoteReply>): void {
    if (this.#isPartitioned()) setImmediate(done, null);
    else super.RequestVote(request, done);
  }

  override InstallSnapshot(
    request: InstallSnapshot,
    done: ReplyCallback<InstallSnapshotReply>,
    inflightBytes?: number,
  ): void {
    if (this.#isPartitioned()) setImmediate(done, null);
    else super.InstallSnapshot(request, done, inflightBytes);
  }

  override TimeoutNow(request: TimeoutNow, done: ReplyCallback<TimeoutNowReply>): void {
    if (this.#isPartitioned()) setImmediate(done, null);
    else super.TimeoutNow(request, done);
  }

  override ReadIndex(from: number, done: (index: number) => void): void {
    if (this.#isPartitioned()) setImmediate(done, -1);
    else super.ReadIndex(from, done);
  }
}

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

type Done<Reply> = (reply: Reply | null) => void;

/** A peer connection that can simulate a network partition by dropping all requests. */
export class CuttablePeer extends RaftRpcUtil {
  readonly #isCut: () => boolean;

  constructor(options: RaftRpcUtilOptions, isCut: () => boolean) {
    super(options);
    this.#isCut = isCut;
  }

  override AppendEntries(
    request: AppendEntries,
    done: Done<AppendEntriesReply>,
    inflightBytes?: number,
  ): void {
    if (this.#isCut()) setImmediate(done, null);
    else super.AppendEntries(request, done, inflightBytes);
  }

  override RequestVote(request: RequestVote, done: Done<RequestVoteReply>): void {
    if (this.#isCut()) setImmediate(done, null);
    else super.RequestVote(request, done);
  }

  override InstallSnapshot(
    request: InstallSnapshot,
    done: Done<InstallSnapshotReply>,
    inflightBytes?: number,
  ): void {
    if (this.#isCut()) setImmediate(done, null);
    else super.InstallSnapshot(request, done, inflightBytes);
  }

  override TimeoutNow(request: TimeoutNow, done: Done<TimeoutNowReply>): void {
    if (this.#isCut()) setImmediate(done, null);
    else super.TimeoutNow(request, done);
  }

  override ReadIndex(from: number, done: (index: number) => void): void {
    if (this.#isCut()) setImmediate(done, -1);
    else super.ReadIndex(from, done);
  }
}

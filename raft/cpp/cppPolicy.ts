import type { PeerPolicy } from "../core/peerPolicy.js";
import { Progress, type ReplicationLimits } from "../core/progress.js";
import type { RaftLog } from "../core/raftLog.js";
import type { AppendContext, RequestVote } from "../core/types.js";

/** Entry bytes per AppendEntries request to a C++ node. A single larger entry is sent on its own. */
const maxCppAppendBytes = 50_000;
/** Up to this many entry bytes, a request fits in one TCP segment on most networks. */
export const appendBytesSafe = 1_300;

/**
 * The replication and election policy for a cluster that may contain C++ nodes. See docs/reference/interop.md for the
 * rationale.
 */
export class CppPolicy implements PeerPolicy {
  /** With C++ peers, a node that has just started cannot determine whether a leader is alive. */
  readonly preVotesAtStart = false;
  readonly raisesVersion = false;
  /** The last known leader, or the node that may have been the leader when this process started. */
  #leader = -1;
  /** The term of `#leader`, or -1 once its process has exited. */
  #leaderTerm = -1;

  newProgress(id: number, log: RaftLog, limits: ReplicationLimits, now: number): Progress {
    return new CppProgress(id, log, limits, now);
  }

  leaderSeen(leader: number, term: number): void {
    this.#leader = leader;
    this.#leaderTerm = term;
  }

  peerDown(id: number): void {
    if (id === this.#leader) this.#leaderTerm = -1;
  }

  /**
   * Infers whether a C++ node in `term` would grant `preVote`. C++ nodes do not implement PreVote, but they campaign
   * within the maximum election timeout if they lose the leader. A node that stays in the term of a possibly live
   * leader must therefore be following that leader, or be the leader.
   */
  wouldGrantPreVote(term: number, preVote: RequestVote): boolean {
    const currentTerm = preVote.term - 1;
    return term < currentTerm || this.#leaderTerm !== currentTerm;
  }
}

/**
 * Replication progress of a follower that may be a C++ node. A C++ node crashes on a request that refers to entries
 * covered by its snapshot, and drops any request that does not arrive in a single read. The leader therefore keeps one
 * request in flight, never sends below the follower's known match index, and increases the batch size gradually.
 */
class CppProgress extends Progress {
  override readonly heartbeatsOvertake = false;
  readonly #batch: BatchSize;

  constructor(id: number, log: RaftLog, limits: ReplicationLimits, now: number) {
    super(id, log, { ...limits, maxInflightAppends: 1 }, now);
    this.#batch = new BatchSize(Math.min(limits.maxAppendBytes, maxCppAppendBytes));
  }

  override get maxBatchBytes(): number {
    return this.#batch.bytes;
  }

  override get canSendHeartbeat(): boolean {
    return this.inflight === 0;
  }

  /** The index before `nextIndex`, or the last log index if that entry has been compacted. */
  override get heartbeatIndex(): number {
    const isAtNext = this.state !== "snapshot" && this.log.term(this.nextIndex - 1) >= 0;
    return isAtNext ? this.nextIndex - 1 : this.log.lastIndex;
  }

  /** With only one request in flight, a rejection cannot be caused by reordering. */
  override rejectionProvesLoss(prevLogIndex: number): boolean {
    return super.rejectionProvesLoss(prevLogIndex, true);
  }

  override succeeded(context: AppendContext): void {
    this.#batch.acknowledged(context.bytes);
    super.succeeded(context);
  }

  override failed(context: AppendContext): boolean {
    if (!super.failed(context)) return false;
    this.#batch.lost(context.bytes);
    // The follower may have accepted the request and committed more than the leader is aware of.
    if (this.state === "probe") this.#probeFromEnd();
    return true;
  }

  override becomeProbe(): void {
    super.becomeProbe();
    this.#probeFromEnd();
  }

  /** Probes from the end of the log. Rejections move `nextIndex` back to where the logs match. */
  #probeFromEnd(): void {
    this.nextIndex = this.log.lastIndex + 1;
  }
}

/**
 * Adaptive batch size for one follower, similar to TCP slow start. The largest request that a C++ node can receive
 * depends on the network and the current TCP window. Batches start at a safe size, double after each acknowledgment,
 * and reset after a loss. If the lost batch was the largest so far, its size may be the cause, so growth becomes linear
 * above half that size.
 */
class BatchSize {
  readonly #maxBytes: number;
  #current: number;
  /** The batch size doubles up to this threshold and grows linearly above it. */
  #threshold: number;
  /** Size of the largest acknowledged batch. */
  #maxAckedBytes = 0;

  constructor(maxBytes: number) {
    this.#maxBytes = maxBytes;
    this.#current = Math.min(appendBytesSafe, maxBytes);
    this.#threshold = maxBytes;
  }

  get bytes(): number {
    return this.#current;
  }

  acknowledged(bytes: number): void {
    this.#maxAckedBytes = Math.max(this.#maxAckedBytes, bytes);
    // Grow only after a nearly full batch: a small one does not show that a larger size would succeed.
    if (2 * bytes < this.#current) return;
    const step = this.#current < this.#threshold ? this.#current : appendBytesSafe;
    this.#current = Math.min(this.#current + step, this.#maxBytes);
  }

  lost(bytes: number): void {
    if (bytes > this.#maxAckedBytes) this.#threshold = Math.max(bytes / 2, appendBytesSafe);
    // This size succeeded before, but a new connection may have a smaller window.
    else this.#maxAckedBytes = 0;
    this.#current = Math.min(appendBytesSafe, this.#maxBytes);
  }
}

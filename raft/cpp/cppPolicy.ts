import type { PeerPolicy } from "../core/peerPolicy.js";
import { Progress, type ReplicationLimits } from "../core/progress.js";
import type { RaftLog } from "../core/raftLog.js";
import type { AppendContext, RequestVote } from "../core/types.js";

/** Maximum total entry size of an AppendEntries request to a C++ node. An entry above this limit is sent alone. */
const maxCppAppendBytes = 50_000;
/** Batch size at which a request still fits in a single TCP segment on most networks. */
export const appendBytesSafe = 1_300;

/**
 * The replication and election policy for a cluster that may contain C++ nodes. See docs/reference/interop.md for the
 * rationale.
 */
export class CppPolicy implements PeerPolicy {
  /**
   * A restarted node has no evidence about the current leader, and C++ peers do not implement PreVote, so it waits for
   * an election timeout before campaigning.
   */
  readonly preVotesAtStart = false;
  readonly raisesVersion = false;
  /** C++ nodes lose their logs when they restart, and may then elect a leader that lacks committed entries. */
  readonly commitsAreFinal = false;
  /** ID of the last known leader. After a restart, this is the presumed leader. */
  #leader = -1;
  /** The leader's term, or -1 if the leader is known to be down. */
  #leaderTerm = -1;

  newProgress(id: number, log: RaftLog, limits: ReplicationLimits, now: number): Progress {
    return new CppProgress(id, log, limits, now);
  }

  /**
   * Assigns terms to nodes round-robin, starting with term 1 for node 0. A restarted C++ node may vote twice in a term.
   * If it elected two nodes in that term, their entries would have equal indexes and terms, and `checkCommitted` could
   * not tell the two histories apart.
   */
  nextTerm(term: number, id: number, nextId: number): number {
    const skipped = (id + nextId - (term % nextId)) % nextId;
    return term + 1 + skipped;
  }

  leaderSeen(leader: number, term: number): void {
    this.#leader = leader;
    this.#leaderTerm = term;
  }

  peerDown(id: number): void {
    if (id === this.#leader) this.#leaderTerm = -1;
  }

  /**
   * Emulates PreVote for a C++ node, which does not implement it, from the node's current `term`. A C++ node that loses
   * its leader increments its term within one election timeout. So if its term is unchanged and that term's leader may
   * be alive, it still has a leader and the pre-vote is denied.
   */
  wouldGrantPreVote(term: number, preVote: RequestVote): boolean {
    const currentTerm = preVote.term - 1;
    return term < currentTerm || this.#leaderTerm !== currentTerm;
  }
}

/**
 * Replication progress of a follower that may be a C++ node. This works around two bugs in the C++ implementation: it
 * crashes if `prevLogIndex` precedes its snapshot, and it drops requests that do not arrive in a single socket read.
 * The leader therefore keeps one request in flight, never goes below the match index, and ramps up the batch size.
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

  /** The `prevLogIndex` for heartbeats: `nextIndex - 1`, or the last log index if that entry has been compacted. */
  override get heartbeatIndex(): number {
    const isAtNext = this.state !== "snapshot" && this.log.term(this.nextIndex - 1) >= 0;
    return isAtNext ? this.nextIndex - 1 : this.log.lastIndex;
  }

  /** Requests are never reordered with only one in flight, so a rejection can always be trusted. */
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
    // The follower may have processed the failed request and compacted past `nextIndex`, so restart from the end of the
    // log.
    if (this.state === "probe") this.#probeFromEnd();
    return true;
  }

  override becomeProbe(): void {
    super.becomeProbe();
    this.#probeFromEnd();
  }

  /** Restarts probing at the end of the log. Each rejection then moves `nextIndex` back until the logs match. */
  #probeFromEnd(): void {
    this.nextIndex = this.log.lastIndex + 1;
  }
}

/**
 * Adapts a follower's batch size, like TCP slow start. The largest request that a C++ node can receive depends on the
 * network and the TCP window. The batch size starts small, doubles on each acknowledgment, and resets on loss. If the
 * lost batch was the largest so far, the slow-start threshold is set to half its size.
 */
class BatchSize {
  readonly #maxBytes: number;
  #current: number;
  /** Slow-start threshold: the batch size grows exponentially below it and linearly above it. */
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
    // Grow only if the batch was at least half full. Smaller batches do not test the current limit.
    if (2 * bytes < this.#current) return;
    const step = this.#current < this.#threshold ? this.#current : appendBytesSafe;
    this.#current = Math.min(this.#current + step, this.#maxBytes);
  }

  lost(bytes: number): void {
    if (bytes > this.#maxAckedBytes) this.#threshold = Math.max(bytes / 2, appendBytesSafe);
    // A batch of this size succeeded earlier, so discard that record: a new connection may have a smaller TCP window.
    else this.#maxAckedBytes = 0;
    this.#current = Math.min(appendBytesSafe, this.#maxBytes);
  }
}

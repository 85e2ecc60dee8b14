import type { PeerPolicy } from "../core/peerPolicy.js";
import { Progress, type ReplicationLimits } from "../core/progress.js";
import type { RaftLog } from "../core/raftLog.js";
import type { AppendContext, RequestVote } from "../core/types.js";

/** Entry bytes per AppendEntries request to a C++ node. A single larger entry is sent on its own. */
const maxCppAppendBytes = 50_000;
/** Up to this many entry bytes, a request fits in one TCP segment on most networks. */
export const appendBytesSafe = 1_300;

/**
 * How the core of this node replicates and campaigns in a cluster that may hold C++ nodes.
 * docs/reference/interop.md says why.
 */
export class CppPolicy implements PeerPolicy {
  /** Where C++ nodes run, a node that has just started can't tell whether a leader is alive. */
  readonly preVotesAtStart = false;
  readonly raisesVersion = false;
  /** The last leader that was heard, or that may have led when this process started. */
  #leader = -1;
  /** The term of that leader; -1 when its process has ended. */
  #ledTerm = -1;

  newProgress(id: number, log: RaftLog, limits: ReplicationLimits, now: number): Progress {
    return new CppProgress(id, log, limits, now);
  }

  leaderSeen(leader: number, term: number): void {
    this.#leader = leader;
    this.#ledTerm = term;
  }

  peerDown(id: number): void {
    if (id === this.#leader) this.#ledTerm = -1;
  }

  /**
   * Whether a C++ node that is in `term` counts as a yes to `preVote`. C++ nodes know no pre-votes,
   * but one that hears no leader campaigns within the longest election timeout. So as long as it
   * stays in the term of a leader that may be alive, it hears that leader, or leads itself.
   */
  isWilling(term: number, preVote: RequestVote): boolean {
    const currentTerm = preVote.term - 1;
    return term < currentTerm || this.#ledTerm !== currentTerm;
  }
}

/**
 * How a leader sends to a follower that may be a C++ node. A C++ node ends its process when it is asked
 * for entries that its snapshot covers, and drops a request that one read does not bring as a whole. So
 * one request is out at a time, none begins below what the follower is known to have, and batches
 * grow step by step.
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

  override get canBeat(): boolean {
    return this.inflight === 0;
  }

  /** Where the next entry goes; at the end of the log if that place is compacted. */
  override get heartbeatIndex(): number {
    const isAtNext = this.state !== "snapshot" && this.log.term(this.nextIndex - 1) >= 0;
    return isAtNext ? this.nextIndex - 1 : this.log.lastIndex;
  }

  /** Each request is answered before the next one is sent, so a refusal can't have another reason. */
  override refusalProvesLoss(prevLogIndex: number): boolean {
    return super.refusalProvesLoss(prevLogIndex, true);
  }

  override succeeded(context: AppendContext): void {
    this.#batch.taken(context.bytes);
    super.succeeded(context);
  }

  override failed(context: AppendContext): boolean {
    if (!super.failed(context)) return false;
    this.#batch.lost(context.bytes);
    // The follower may have taken the request, and have committed more than this leader knows.
    if (this.state === "probe") this.#probeFromEnd();
    return true;
  }

  override becomeProbe(): void {
    super.becomeProbe();
    this.#probeFromEnd();
  }

  /** From the end of the log, refusals lead down to the place where the follower's log matches. */
  #probeFromEnd(): void {
    this.nextIndex = this.log.lastIndex + 1;
  }
}

/**
 * How many bytes of entries go to one follower at once. What a C++ node can take depends on the network,
 * and on how far the connection's window has opened. So batches begin with a size that certainly
 * passes, double with each batch that was taken, and begin again after one that was lost. If the lost
 * batch was larger than any before it, its size may be the reason: above half of it, batches grow in
 * small steps only.
 */
class BatchSize {
  readonly #maxBytes: number;
  #current: number;
  /** Up to this size batches double. */
  #threshold: number;
  /** The largest batch that was taken. */
  #passed = 0;

  constructor(maxBytes: number) {
    this.#maxBytes = maxBytes;
    this.#current = Math.min(appendBytesSafe, maxBytes);
    this.#threshold = maxBytes;
  }

  get bytes(): number {
    return this.#current;
  }

  taken(bytes: number): void {
    this.#passed = Math.max(this.#passed, bytes);
    // A batch that was much smaller than allowed does not show that a larger one passes.
    if (2 * bytes < this.#current) return;
    const step = this.#current < this.#threshold ? this.#current : appendBytesSafe;
    this.#current = Math.min(this.#current + step, this.#maxBytes);
  }

  lost(bytes: number): void {
    if (bytes > this.#passed) this.#threshold = Math.max(bytes / 2, appendBytesSafe);
    // Other connections may carry less.
    else this.#passed = 0;
    this.#current = Math.min(appendBytesSafe, this.#maxBytes);
  }
}

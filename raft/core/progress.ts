import { lostEntries } from "./joining.js";
import type { RaftLog } from "./raftLog.js";
import type { AppendContext, AppendEntriesReply, ProgressState } from "./types.js";

/** How much a leader sends to a follower. */
export interface ReplicationLimits {
  /** Bytes of the entries in one request; a single larger entry goes alone. */
  readonly maxAppendBytes: number;
  /** Requests that may be unanswered at one follower, and the bytes of their entries. */
  readonly maxInflightAppends: number;
  readonly maxInflightBytes: number;
}

/**
 * While no more bytes than these are unanswered, a request with entries also serves as a heartbeat.
 * At 20 Mbit/s they arrive within 26 ms.
 */
const maxPromptBytes = 64 * 1024;

/**
 * What a leader knows of one follower, and how it sends to this follower.
 *
 *              a probe succeeds                the follower's next entry is compacted
 *     probe ----------------------> replicate        (from probe or replicate)
 *       ^ <-----------------------------+              |
 *       |   refusal, lost request                      v
 *       +------------------------------------------ snapshot
 *             transfer ended, or the follower caught up
 *
 * Invariants: `matchIndex < nextIndex`. Within a term `matchIndex` never falls, except to 0 when the
 * follower has lost what it had acknowledged. In `probe`, at most one request is out that guesses
 * where the logs match (`prevLogIndex > matchIndex`).
 */
export class Progress {
  readonly id: number;
  /** Entries up to here are durable at the follower. */
  matchIndex = 0;
  /** The next entry to send. */
  nextIndex: number;
  state: ProgressState = "probe";
  /** When a reply last arrived, in ms. */
  lastAckAt: number;
  /** When the newest acknowledged request was sent, in ms. */
  ackedSentAt = -Infinity;
  /** The newest read round that the follower answered. */
  ackedRound = 0;
  /** The newest read round that the follower was sent. */
  sentRound = 0;
  /** True from the request for a snapshot transfer until that transfer has ended. */
  transferring = false;
  /**
   * Not 0 while the follower does not vote and counts for no majority (see `Joining`): its nonce, or
   * `lostEntries` until the follower has learned that it must join again.
   */
  joining = 0;
  /** The newest version of the cluster that the follower's program knows, as far as it has shown. */
  knownVersion = 1;
  /** The follower votes, and its last reply in this term did not say `avoidLeadership`. */
  canTakeOver = false;
  /** Requests that are unanswered, and the bytes of their entries. */
  inflight = 0;
  inflightBytes = 0;
  /** Sequence number of the last request sent. */
  sequence = 0;
  /** Whether heartbeats go over a connection of their own, where they may overtake entries. */
  readonly heartbeatsOvertake: boolean = true;
  protected readonly log: RaftLog;
  readonly #limits: ReplicationLimits;
  /**
   * A joining follower may vote again once it has everything up to here, and this entry is committed. The leader
   * logs it after it has learned that the follower lost its data: see `Joining`.
   */
  #admitAt = 0;
  /** Requests up to this sequence number may have been answered before the follower lost its data. */
  #sentBeforeLoss = 0;
  /** Requests up to this sequence number no longer count as in flight. */
  #abandoned = 0;
  /** Sequence number of the probe that is out, or 0. */
  #probeSequence = 0;
  /** See `lastOfNext`. */
  #lastUnanswered = 0;
  /**
   * So many requests may be unanswered while the follower lacks committed entries. It grows with each answer.
   * Otherwise the leader would encode megabytes at once, and all clients would wait meanwhile.
   */
  #maxCatchUp = 1;
  /** After a failure nothing is sent before the next heartbeat. */
  #paused = false;

  constructor(id: number, log: RaftLog, limits: ReplicationLimits, now: number) {
    this.id = id;
    this.log = log;
    this.#limits = limits;
    this.nextIndex = log.lastIndex + 1;
    this.lastAckAt = now;
  }

  /** Whether the follower has answered an AppendEntries in this term. */
  get hasAnswered(): boolean {
    return this.ackedSentAt > -Infinity;
  }

  /** Whether the follower has said that it may vote. A new one has not, and may have lost its data. */
  get mayVote(): boolean {
    return this.joining === 0 && this.hasAnswered;
  }

  /** Bytes of the entries that the next request may hold. */
  get maxBatchBytes(): number {
    return this.#limits.maxAppendBytes;
  }

  /** Whether entries may be sent now. An old program would take entries for something else. */
  get canSend(): boolean {
    if (this.#paused || this.state === "snapshot") return false;
    if (this.knownVersion < this.log.versions.newest.version) return false;
    if (this.state === "probe") return this.#probeSequence === 0;
    if (this.nextIndex <= this.log.commitIndex && this.inflight >= this.#maxCatchUp) return false;
    const { maxInflightAppends, maxInflightBytes } = this.#limits;
    return this.inflight < maxInflightAppends && this.inflightBytes < maxInflightBytes;
  }

  /**
   * The last entry that the next request may hold. If requests were not answered in time, the follower may still be
   * saving their entries. These are sent again without newer ones: it would have to save those, too, before it could
   * answer, and with a slow disk each answer would come too late.
   */
  get lastOfNext(): number {
    return this.nextIndex <= this.#lastUnanswered ? this.#lastUnanswered : Infinity;
  }

  /** Whether a heartbeat may be sent now. */
  get canBeat(): boolean {
    return true;
  }

  /**
   * The `prevLogIndex` of a heartbeat. The logs are known to match there, or it is 0, where all logs
   * match. So a heartbeat that overtakes entries is never refused for coming early.
   */
  get heartbeatIndex(): number {
    return this.log.term(this.matchIndex) < 0 ? 0 : this.matchIndex;
  }

  /**
   * Whether a request that is sent now arrives soon, although others are unanswered. If not,
   * heartbeats have to be sent beside the entries.
   */
  get isPrompt(): boolean {
    return this.inflightBytes <= maxPromptBytes;
  }

  /** A heartbeat is due: what was paused may try again. */
  resume(): void {
    this.#paused = false;
  }

  /**
   * Whether a refusal of this request will prove that the follower has lost what it had acknowledged.
   * Only that of a heartbeat can: other requests may also be refused because of their entries.
   */
  refusalProvesLoss(prevLogIndex: number, isHeartbeat: boolean): boolean {
    return isHeartbeat && prevLogIndex > 0 && prevLogIndex <= this.matchIndex;
  }

  /** A request was sent. */
  sent(context: AppendContext): void {
    this.sequence = context.sequence;
    if (!context.mayOvertake) {
      this.inflight++;
      this.inflightBytes += context.bytes;
    }
    if (context.mayOvertake || this.isPrompt) this.sentRound = context.readRound;
    if (context.mayOvertake || context.prevLogIndex !== this.nextIndex - 1) return;
    if (this.state === "probe") this.#probeSequence = context.sequence;
    else if (this.state === "replicate") this.nextIndex = context.lastIndex + 1;
  }

  /** The follower answered, whatever its answer was. */
  answered(context: AppendContext, now: number): void {
    this.lastAckAt = now;
    this.ackedSentAt = Math.max(this.ackedSentAt, context.sentAt);
    this.ackedRound = Math.max(this.ackedRound, context.readRound);
    this.#release(context);
  }

  /**
   * Notes whether the follower votes. Returns false for a reply that must be dropped, because the
   * follower gave it before it lost its data.
   */
  noteVotingRight(context: AppendContext, reply: AppendEntriesReply): boolean {
    const nonce = reply.joining ?? 0;
    if (nonce !== 0) {
      if (nonce !== this.joining) this.#startAgain(nonce);
    } else if (this.joining !== 0) {
      if (context.sequence <= this.#sentBeforeLoss) return false;
      this.joining = 0;
    } else if (!reply.success && this.#wasAcknowledged(context)) {
      this.#startAgain(lostEntries);
    }
    this.canTakeOver = this.joining === 0 && reply.avoidLeadership !== true;
    return true;
  }

  /** True until the leader has logged the entry that this follower needs before it may vote again. */
  get awaitsNewEntry(): boolean {
    return this.joining > 0 && this.#admitAt > this.log.lastIndex;
  }

  /** The value of `AppendEntries.admits` in the next request. */
  get admission(): number | undefined {
    if (this.joining === 0) return undefined;
    const mayVote = Math.min(this.matchIndex, this.log.commitIndex) >= this.#admitAt;
    return mayVote || this.joining === lostEntries ? this.joining : undefined;
  }

  succeeded(context: AppendContext): void {
    if (context.bytes > 0) this.#maxCatchUp++;
    if (context.lastIndex > this.matchIndex) this.matchIndex = context.lastIndex;
    if (this.nextIndex <= this.matchIndex) this.nextIndex = this.matchIndex + 1;
    if (this.state === "probe" && this.#isProbe(context)) {
      this.state = "replicate";
      this.#probeSequence = 0;
      this.nextIndex = this.matchIndex + 1;
    }
  }

  /** The follower's log does not match at `context.prevLogIndex`; `hint` is its UpdateNextIndex. */
  refused(context: AppendContext, hint: number): void {
    // A late refusal: the request was abandoned, or the follower has acknowledged its entries since.
    if (context.sequence <= this.#abandoned || context.lastIndex <= this.matchIndex) return;
    if (this.state === "replicate") this.becomeProbe();
    else if (this.state !== "probe" || !this.#isProbe(context)) return;
    // The request overtook the one before it, and would succeed by now: it is sent again later.
    if (context.prevLogIndex <= this.matchIndex) this.#paused = true;
    const next = hint >= 1 ? Math.min(hint, context.prevLogIndex) : context.prevLogIndex;
    this.nextIndex = Math.max(this.matchIndex + 1, next);
    this.#probeSequence = 0;
  }

  /**
   * No reply came, so later requests may be lost, too. Returns false for a heartbeat that may overtake
   * entries, and for an abandoned request: they change nothing.
   */
  failed(context: AppendContext): boolean {
    if (context.mayOvertake || context.sequence <= this.#abandoned) return false;
    this.#paused = true;
    this.#lastUnanswered = Math.max(this.#lastUnanswered, context.lastIndex, this.nextIndex - 1);
    if (this.state === "replicate") this.becomeProbe();
    else this.#release(context);
    if (this.#isProbe(context)) this.#probeSequence = 0;
    return true;
  }

  /** @param installed whether the follower has the snapshot up to `index` now. */
  snapshotEnded(index: number, installed: boolean): void {
    if (installed) this.matchIndex = Math.max(this.matchIndex, index);
    else this.#paused = true;
    this.becomeProbe();
  }

  becomeProbe(): void {
    this.state = "probe";
    this.#maxCatchUp = 1;
    this.nextIndex = this.matchIndex + 1;
    this.#probeSequence = 0;
    this.#abandoned = this.sequence;
    this.inflight = 0;
    this.inflightBytes = 0;
  }

  becomeSnapshot(): void {
    this.becomeProbe();
    this.state = "snapshot";
  }

  /**
   * Whether the follower had acknowledged `prevLogIndex` when the request was sent, and has not lost
   * its data since.
   */
  #wasAcknowledged({ provesLoss, prevLogIndex, sequence }: AppendContext): boolean {
    return provesLoss && prevLogIndex <= this.matchIndex && sequence > this.#sentBeforeLoss;
  }

  /** The follower has lost its data. It may have acknowledged any entry that the leader has now. */
  #startAgain(joining: number): void {
    this.joining = joining;
    this.#admitAt = this.log.lastIndex + 1;
    this.#sentBeforeLoss = this.sequence;
    this.matchIndex = 0;
    // Also in `probe`: the reply to the probe that is out will be dropped.
    this.becomeProbe();
  }

  #isProbe(context: AppendContext): boolean {
    return context.sequence === this.#probeSequence;
  }

  #release(context: AppendContext): void {
    if (context.mayOvertake || context.sequence <= this.#abandoned) return;
    this.inflight--;
    this.inflightBytes -= context.bytes;
  }
}

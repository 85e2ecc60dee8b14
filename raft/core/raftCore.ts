import { Campaign } from "./campaign.js";
import { firstVersion } from "./clusterVersions.js";
import type { Configuration } from "./configuration.js";
import { maxSyncMs, type CoreOptions, type CoreStart, type ProposeResult } from "./coreOptions.js";
import { appendToLog } from "./follower.js";
import { invariant } from "./invariant.js";
import { askForTerm, Joining, lostEntries } from "./joining.js";
import { Leader, type FollowerStatus } from "./leader.js";
import type { Members } from "./members.js";
import { Outbox } from "./outbox.js";
import { plainPolicy, type PeerPolicy } from "./peerPolicy.js";
import { RaftLog } from "./raftLog.js";
import type {
  AppendContext,
  AppendEntries,
  AppendEntriesReply,
  HardState,
  LeaseRead,
  Ready,
  RequestVote,
  RequestVoteReply,
  RaftRole,
  SnapshotMeta,
  SoftState,
  TimeoutNow,
} from "./types.js";

/** `VoteState` of the C++ project, which is on the wire. */
const voteState = { refused: 1, expired: 2, granted: 3 } as const;
/** How often a node repeats a pre-vote because others may not have noticed yet that the leader is gone. */
const maxQuickPreVotes = 8;
/** A disk that has made no progress for this long is hung, not just slow. */
const hungDiskMs = 2 * maxSyncMs;
/** A leader's disk must lag by this many commit latencies before another node is worth an election. */
const maxLagInCommits = 10;
/** The election back-off doubles at most this many times. */
const maxBackoffDoublings = 3;
/** `UpdateNextIndex` in a reply that refuses a stale term, as C++ nodes send it. */
const staleTermHint = -100;

/**
 * Raft as a pure state machine, like etcd's. Time, randomness, messages and the progress of the disk
 * go in; `ready` returns everything that has to be done. The core has no clock, no I/O and no promise,
 * so the same inputs always give the same outputs.
 *
 *                election timeout         majority says yes        majority votes
 *     follower ------------------> pre-candidate ---------> candidate ---------> leader
 *        ^ <-------------------------------+                    |                  |
 *        +------------------------------------------------------+------------------+
 *            a newer term, a leader of this term, or no majority answers
 */
export class RaftCore {
  readonly id: number;
  readonly log: RaftLog;
  readonly #options: CoreOptions;
  readonly #peerPolicy: PeerPolicy;
  #now: number;
  #currentTerm: number;
  #votedFor: number;
  #currentRole: RaftRole = "follower";
  #leaderId = -1;
  #leader: Leader | null = null;
  /** Not null while this node is a pre-candidate. */
  #preVote: Campaign | null = null;
  /**
   * This node's candidacy in the current term. It outlives the election timeout, because a voter with a slow disk
   * responds late: votes count until the term changes or has a leader.
   */
  #election: Campaign | null = null;
  /** Not null while this node does not vote. */
  #joining: Joining | null = null;
  #electionAt = 0;
  /** When a leader was last heard; for a while after that this node refuses its vote. */
  #leaderHeardAt = -Infinity;
  /** How many more pre-votes follow each other quickly, because there is no leader to wait for. */
  #quickPreVotesLeft = 0;
  /** What `memberKnows` was told. */
  readonly #knownVersions = new Map<number, number>();
  #outbox = new Outbox();
  #hardStateDirty = false;
  #reported: SoftState;
  #reportedCommit: number;
  #lastSaveId = 0;
  #durableSaveId = 0;
  /** The last save that holds a changed hard state, and when it began. */
  #hardStateSaveId = 0;
  #hardStateSaveAt = 0;
  #steppedDown: SoftState["steppedDown"];
  /** When the disk last completed a step, or got something to do again. */
  #diskMovedAt: number;
  /** When this leader's disk last had everything that is committed. */
  #diskKeptPaceAt = -Infinity;
  #diskIsLow = false;

  constructor(id: number, options: CoreOptions, start: CoreStart, now: number) {
    this.id = id;
    this.#options = options;
    this.#peerPolicy = options.peerPolicy ?? plainPolicy;
    const { snapshot, entries, configuration } = start;
    this.log = new RaftLog(snapshot, entries, configuration, options.knownVersion);
    this.#currentTerm = start.hardState.term;
    this.#votedFor = start.hardState.votedFor;
    this.#now = now;
    this.#diskMovedAt = now;
    this.#reported = this.#softState();
    this.#reportedCommit = this.log.commitIndex;
    if (this.#currentTerm > 0) this.#peerPolicy.leaderSeen(-1, this.#currentTerm);
    // An answer that this node gave before its restart may still uphold a leader's lease.
    if (options.readMode === "lease" && this.#currentTerm > 0) this.#leaderHeardAt = now;
    this.#resetElectionTimer();
    const isAlone = this.#mayCampaign && this.#otherVoters.length === 0;
    // A log that a leader is sending may begin with a time in which this node was alone.
    const isNew = this.#currentTerm === 0 && this.log.lastIndex === 0;
    if (start.hardState.joining === true && !(isAlone && isNew)) this.#joining = this.#newJoining();
    else if (isAlone) this.#electionAt = now;
  }

  get term(): number {
    return this.#currentTerm;
  }

  get role(): RaftRole {
    return this.#currentRole;
  }

  /** The leader of the current term, or -1. */
  get currentLeader(): number {
    return this.#leaderId;
  }

  /** What a leader knows of its followers; empty if this node does not lead. */
  followers(): FollowerStatus[] {
    return this.#leader?.status() ?? [];
  }

  /** True while this node neither votes nor counts for a majority: see `Joining`. */
  get isJoining(): boolean {
    return this.#joining !== null;
  }

  /**
   * Makes this node a voter when it comes back in `AppendEntries.admits`. A C++ leader can't send it, so
   * `appendFromCppLeader` adds it. Undefined while that would be unsafe: see `Joining`.
   */
  get admissionNonce(): number | undefined {
    const joining = this.#joining;
    return joining?.unheard(this.#otherVoters).length === 0 ? joining.nonce : undefined;
  }

  // --- time

  /** When `tick` must be called at the latest, in ms. */
  get nextDeadline(): number {
    if (this.#joining !== null) return this.#joining.askAt;
    return this.#leader === null ? this.#electionAt : this.#leader.nextDeadline;
  }

  /** Sets the time, in ms of a monotonic clock. Called before any other input of the same moment. */
  tick(now: number): void {
    this.advance(now);
    if (this.#leader !== null) this.#tickLeader(this.#leader);
    else if (this.#joining !== null) this.#askOthers(this.#joining);
    else if (this.#now < this.#electionAt) return;
    // All requests for votes wait for the disk, and this node's vote may make a leader once it is there.
    else if (this.#isSavingVote) this.#resetElectionTimer();
    else if (this.#mayCampaign) this.#startPreVote();
    else {
      // A learner can't do anything about it, but its clients must know.
      this.#leaderId = -1;
      this.#resetElectionTimer();
    }
  }

  /**
   * Sets the time as `tick` does, but no timeout expires: messages that would have prevented it may
   * wait to be read.
   */
  advance(now: number): void {
    this.#now = Math.max(this.#now, now);
  }

  // --- requests of the application

  /** Appends commands to the log, if this node leads. A later leader may remove them again. */
  propose(commands: readonly Uint8Array[]): ProposeResult {
    if (this.#leader === null) return { outcome: "notLeader" };
    const result = this.#leader.propose(commands);
    if (typeof result === "string") return { outcome: result };
    return { outcome: "accepted", lastIndex: result, term: this.#currentTerm };
  }

  /**
   * Asks for a linearizable read (thesis §6.4). Returns the round that a `ReadState` will name, or 0 if
   * this node does not lead.
   */
  requestRead(): number {
    return this.#leader?.joinRead() ?? 0;
  }

  /**
   * A linearizable read without messages (thesis §6.4.1), or null if this node holds no lease at `now`.
   * What was read counts only if `leaseHolds` is true afterwards: the process may have stood still
   * in between, while others elected a leader.
   */
  leaseRead(now: number): LeaseRead | null {
    const read = { index: this.log.commitIndex, term: this.#currentTerm };
    return this.#options.readMode === "lease" && this.leaseHolds(read, now) ? read : null;
  }

  leaseHolds({ term }: LeaseRead, now: number): boolean {
    return this.#leader !== null && this.#currentTerm === term && this.#leader.holdsLease(now);
  }

  /**
   * Hands leadership to `target`; -1 stands for the follower that suits best. Returns false if this node
   * does not lead, or nobody can take over.
   */
  transferLeadership(target: number): boolean {
    if (this.#leader === null) return false;
    const successor = target === -1 ? this.#leader.bestSuccessor(this.#now) : target;
    const begun = this.#leader.beginTransfer(successor, this.#now);
    this.#advanceLeader(this.#leader);
    return begun;
  }

  /** See `Raft.transferTimeoutMs`. */
  get transferTimeoutMs(): number {
    return this.#leader?.transferTimeoutMs(this.#now) ?? this.#options.maxElectionTimeoutMs;
  }

  /**
   * Tells whether this node's disk is nearly full. A leader refuses commands then, and hands over
   * leadership as soon as a follower with room on its disk is known; meanwhile it goes on replicating
   * and reading. The node still campaigns, because where all disks are nearly full, one has to lead.
   */
  setDiskIsLow(diskIsLow: boolean): void {
    this.#diskIsLow = diskIsLow;
    this.#leader?.setDiskIsLow(diskIsLow);
  }

  /** The committed version of the cluster: it holds for the entries after `log.commitIndex`. */
  get clusterVersion(): number {
    return this.log.versions.at(this.log.commitIndex).version;
  }

  /**
   * The program of another member knows the versions of the cluster up to this one. The newest report
   * counts, because the program may have been replaced by an older one.
   */
  memberKnows(member: number, version: number): void {
    this.#knownVersions.set(member, version);
    this.#leader?.memberKnows(member);
  }

  /**
   * Logs the next members of the cluster (Raft §6). If the voters differ, the change is joint, and completes
   * itself: see `beginChange`. Returns the index of the log entry, or why the members can't change now.
   */
  changeMembers(next: Members): number | string {
    return this.#leader?.changeMembers(next, this.#now) ?? this.#doesNotLead;
  }

  /**
   * Raises the version of the cluster although a member that is gone has not shown that it knows the new
   * one. Without this call the leader waits for that member. Returns null, or why this is impossible.
   */
  raiseClusterVersion(): string | null {
    if (this.#leader === null) return this.#doesNotLead;
    return this.#leader.insistOnVersion(this.#now);
  }

  get #doesNotLead(): string {
    const leader = this.#leaderId;
    return `this node does not lead${leader === -1 ? "" : `, but node ${leader} does`}`;
  }

  /** Drops the entries up to `through`: a durable snapshot covers them. */
  compact(through: number): void {
    this.log.compact(through);
  }

  // --- requests of other nodes

  appendEntries(request: AppendEntries, replyTo: number): void {
    if (!this.#acceptLeader(request.term, request.from)) {
      const reply = this.#appendReply(false, staleTermHint);
      this.#outbox.reply(replyTo, reply, this.#hardStateUnsaved);
      return;
    }
    const result = appendToLog(this.log, request);
    this.#noteVotingRight(request, result.success);
    const reply = this.#appendReply(result.success, result.updateNextIndex);
    // A reply that reveals nothing unsaved may leave at once: a read may wait for it.
    const unsaved = this.#hardStateUnsaved || result.matchIndex > this.log.durableIndex;
    this.#outbox.reply(replyTo, reply, unsaved);
  }

  requestVote(request: RequestVote, replyTo: number): void {
    const mayVote = this.#joining === null;
    const granted =
      mayVote && (request.preVote ? this.#decidePreVote(request) : this.#decideVote(request));
    const reply: RequestVoteReply = {
      type: "RequestVoteReply",
      term: this.#currentTerm,
      voteGranted: granted,
      voteState: this.#voteStateOf(request, granted),
    };
    this.#outbox.reply(replyTo, reply, this.#hardStateUnsaved);
  }

  /** A leader sent a chunk of a snapshot with this version. Returns false if its term is stale. */
  snapshotChunk(term: number, from: number, version = firstVersion): boolean {
    if (!this.#acceptLeader(term, from)) return false;
    this.log.versions.mustKnow(version);
    return true;
  }

  /**
   * A snapshot was received completely, and is on disk. Returns whether it replaces the log. It does
   * not if this node has all its entries already, or if the sender's term is stale.
   */
  snapshotReceived(term: number, from: number, meta: SnapshotMeta): boolean {
    if (!this.#acceptLeader(term, from) || meta.index <= this.log.commitIndex) return false;
    if (this.log.term(meta.index) === meta.term) {
      // The log holds the same entries (Raft §7): the snapshot only shows that they are committed.
      this.log.commitTo(meta.index);
      return false;
    }
    this.log.restore(meta);
    this.#outbox.snapshot = meta;
    return true;
  }

  /** Answers a chunk of a snapshot once everything that the answer reveals is on disk. */
  answerSnapshotChunk(accepted: boolean, nextOffset: number, replyTo: number): void {
    const reply = { type: "InstallSnapshotReply", term: this.#currentTerm } as const;
    this.#outbox.reply(replyTo, { ...reply, accepted, nextOffset }, true);
  }

  timeoutNow(request: TimeoutNow, replyTo: number): void {
    const follows = request.term === this.#currentTerm && this.#leaderId === request.from;
    const isReady = this.#leader === null && this.#joining === null && this.#mayCampaign;
    if (follows && isReady) this.#startElection(true);
    this.#outbox.reply(
      replyTo,
      { type: "TimeoutNowReply", term: this.#currentTerm },
      this.#hardStateUnsaved,
    );
  }

  // --- replies of other nodes

  appendEntriesReplied(from: number, context: AppendContext, reply: AppendEntriesReply): void {
    if (this.#stepDownIfNewer(reply.term) || this.#leader === null) return;
    // The request or the reply is from an older term.
    if (context.term !== this.#currentTerm || reply.term !== this.#currentTerm) return;
    this.#leader.replied(from, context, reply, this.#now);
    this.#advanceLeader(this.#leader);
  }

  /** An AppendEntries got no answer. */
  appendEntriesFailed(to: number, context: AppendContext): void {
    this.#leader?.failed(to, context);
  }

  requestVoteReplied(from: number, request: RequestVote, reply: RequestVoteReply): void {
    const isNewer = this.#stepDownIfNewer(reply.term);
    if (this.#joining !== null) {
      if (request.preVote && request.term === 0) this.#heardTerm(this.#joining, from, reply.term);
      return;
    }
    if (isNewer) return;
    const campaign = request.preVote ? this.#preVote : this.#election;
    if (campaign === null || campaign.term !== request.term) return;
    campaign.record(from, reply.voteGranted);
    this.#decideCampaign(campaign);
  }

  /** A follower answered a chunk of the snapshot that it is being sent. */
  snapshotProgressed(from: number, term: number, replyTerm: number): void {
    if (this.#stepDownIfNewer(replyTerm) || term !== this.#currentTerm) return;
    this.#leader?.heardFrom(from, this.#now);
  }

  /** The transfer that `Ready.snapshots` asked for has ended. */
  snapshotSent(to: number, term: number, meta: SnapshotMeta, installed: boolean): void {
    if (term !== this.#currentTerm || this.#leader === null) return;
    this.#leader.snapshotSent(to, meta, installed, this.#now);
    this.#advanceLeader(this.#leader);
  }

  /**
   * The process of node `peer` has ended: it refuses connections. If that node was the leader, this
   * node asks for pre-votes soon and does not wait for its election timeout. That disturbs nobody, as a
   * majority has to agree that the leader is gone. Nodes that notice it later refuse at first, so the
   * question is repeated a few times.
   *
   * With lease reads this node waits: a process that no longer listens may still serve reads.
   */
  peerDown(peer: number): void {
    this.#peerPolicy.peerDown(peer);
    if (this.#leader !== null || peer !== this.#leaderId || this.#joining !== null) return;
    if (this.#options.readMode === "lease") return;
    this.#leaderHeardAt = -Infinity;
    this.#leaderId = -1;
    this.#preVoteSoon();
  }

  /**
   * This process has just started. If all nodes were down, waiting for an election timeout would be of
   * no use, so this node asks for pre-votes soon. If there is a leader, they are refused.
   */
  restarted(): void {
    if (this.#joining !== null || this.#options.readMode === "lease") return;
    if (this.#peerPolicy.preVotesAtStart && this.#currentTerm > 0) this.#preVoteSoon();
  }

  // --- the disk

  /** The save `saveId` and all earlier ones are durable. */
  persisted(saveId: number): void {
    invariant(
      saveId > this.#durableSaveId && saveId <= this.#lastSaveId,
      () => `save ${saveId} reported after ${this.#durableSaveId} of ${this.#lastSaveId}`,
    );
    const wasSavingVote = this.#isSavingVote;
    this.#durableSaveId = saveId;
    this.#diskMovedAt = this.#now;
    this.log.saved(saveId);
    if (wasSavingVote && !this.#isSavingVote) this.#voteSaved();
    if (this.#leader !== null) this.#advanceLeader(this.#leader);
  }

  /** The disk has completed a step, perhaps in the middle of a long save. */
  diskMoved(now: number): void {
    this.#diskMovedAt = now;
  }

  // --- output

  /** Whether `ready` would return something. */
  hasReady(): boolean {
    return (
      !this.#outbox.isEmpty ||
      this.#hardStateDirty ||
      this.log.hasUnsaved ||
      this.log.commitIndex !== this.#reportedCommit ||
      this.#softStateChanged() ||
      (this.#leader !== null && this.#leader.isDue(this.#now))
    );
  }

  /** Everything that has to be done since the last call, or null. The driver must do all of it. */
  ready(): Ready | null {
    if (!this.hasReady()) return null;
    this.#leader?.replicate(this.#outbox, this.#now);
    const outbox = this.#outbox;
    this.#outbox = new Outbox();
    const hardState = this.#takeHardState();
    const saveId =
      hardState !== null || this.log.hasUnsaved || outbox.snapshot !== null
        ? this.#nextSaveId()
        : 0;
    if (hardState !== null) {
      this.#hardStateSaveId = saveId;
      this.#hardStateSaveAt = this.#now;
    }
    const entries = saveId === 0 ? [] : this.log.takeUnsaved(saveId);
    const softState = this.#softStateChanged() ? this.#softState() : null;
    if (softState !== null) this.#reported = softState;
    this.#reportedCommit = this.log.commitIndex;
    return {
      saveId,
      hardState,
      snapshot: outbox.snapshot,
      entries,
      requests: outbox.requests,
      replies: outbox.replies,
      snapshots: outbox.snapshots,
      requestsAfterPersist: outbox.requestsAfterPersist,
      repliesAfterPersist: outbox.repliesAfterPersist,
      commitIndex: this.#reportedCommit,
      reads: outbox.reads,
      readsLost: outbox.readsLost,
      softState,
    };
  }

  // --- the members of the cluster

  get #configuration(): Configuration {
    return this.log.configurations.newest.value;
  }

  /** All other nodes whose votes may be needed. */
  get #otherVoters(): readonly number[] {
    return this.#configuration.decidingWithout(this.id);
  }

  /**
   * A learner never campaigns. It answers requests for its vote, because a change that makes it a voter may
   * not have reached it yet: the candidate knows whose votes count.
   */
  get #mayCampaign(): boolean {
    return this.#configuration.decides(this.id);
  }

  // --- roles

  #tickLeader(leader: Leader): void {
    if (this.#diskStalls(leader)) this.#stepDown("its disk stalls");
    else if (!leader.tick(this.#now)) this.#stepDown("no quorum answers");
    else if (leader.handOverIfDiskIsLow(this.#now)) this.#advanceLeader(leader);
  }

  /**
   * Whether another node should lead, because this one's disk does nothing. That is clear when the others commit
   * entries without it, and much faster. Otherwise all disks may be slow, or this node be alone. But a disk that hangs
   * for good gives no snapshot to a follower that needs one, and another leader may have it.
   */
  #diskStalls(leader: Leader): boolean {
    if (this.log.commitIndex <= this.log.durableIndex) this.#diskKeptPaceAt = this.#now;
    if (this.#durableSaveId === this.#lastSaveId) return false;
    const stalledMs = this.#now - this.#diskMovedAt;
    const behindMs = Math.min(stalledMs, this.#now - this.#diskKeptPaceAt);
    const { maxElectionTimeoutMs } = this.#options;
    if (stalledMs < maxElectionTimeoutMs || this.#otherVoters.length === 0) return false;
    const maxLagMs = Math.max(maxElectionTimeoutMs, maxLagInCommits * leader.commitMs(this.#now));
    return behindMs >= maxLagMs || stalledMs >= hungDiskMs;
  }

  #stepDown(reason: SoftState["steppedDown"]): void {
    this.#becomeFollower(this.#currentTerm, -1);
    this.#steppedDown = reason;
  }

  #becomeFollower(term: number, leaderId: number): void {
    invariant(term >= this.#currentTerm, () => `term ${this.#currentTerm} -> ${term}`);
    if (term > this.#currentTerm || leaderId !== -1) this.#election = null;
    if (term > this.#currentTerm) {
      this.#currentTerm = term;
      this.#votedFor = -1;
      this.#hardStateDirty = true;
    }
    if (this.#leader !== null) this.#outbox.readsLost = true;
    const wasFollower = this.#currentRole === "follower";
    this.#currentRole = "follower";
    this.#leader = null;
    this.#steppedDown = undefined;
    this.#preVote = null;
    this.#leaderId = leaderId;
    if (!wasFollower) this.#resetElectionTimer();
  }

  /** Thesis §9.6: before an election, which raises the term, the node asks whether it could win. */
  #startPreVote(): void {
    this.#becomeFollower(this.#currentTerm, -1);
    this.#currentRole = "pre-candidate";
    this.#preVote = new Campaign(true, this.#currentTerm + 1, this.#configuration);
    this.#resetElectionTimer();
    if (this.#quickPreVotesLeft > 0) this.#hurry(this.#options.heartbeatMs);
    this.#preVote.record(this.id, true);
    this.#askForVotes(this.#preVote, false);
    this.#decideCampaign(this.#preVote);
  }

  #startElection(leadershipTransfer: boolean): void {
    this.#currentRole = "candidate";
    this.#leaderId = -1;
    this.#currentTerm++;
    this.#votedFor = this.id;
    this.#hardStateDirty = true;
    this.#preVote = null;
    this.#election = new Campaign(false, this.#currentTerm, this.#configuration);
    this.#resetElectionTimer();
    this.#askForVotes(this.#election, leadershipTransfer);
  }

  #askForVotes(campaign: Campaign, leadershipTransfer: boolean): void {
    const request: RequestVote = {
      type: "RequestVote",
      term: campaign.term,
      from: this.id,
      lastLogIndex: this.log.lastIndex,
      lastLogTerm: this.log.lastTerm,
      preVote: campaign.preVote,
      leadershipTransfer,
    };
    for (const peer of this.#otherVoters)
      this.#outbox.requestsAfterPersist.push({ to: peer, request });
  }

  /** Whether this node has voted, perhaps for itself, and its vote is not on disk yet. */
  get #isSavingVote(): boolean {
    return this.#leader === null && this.#votedFor !== -1 && this.#hardStateUnsaved;
  }

  /**
   * A candidate's own vote counts once it is on disk, like any other vote. Only now can it ask the others, or a voter
   * answer the candidate, so the timeout begins now.
   */
  #voteSaved(): void {
    this.#resetElectionTimer();
    if (this.#leaderId === -1) this.#electionAt += this.#backoffMs();
    const campaign = this.#election;
    if (campaign === null) return;
    campaign.record(this.id, true);
    this.#decideCampaign(campaign);
  }

  /**
   * The extra time that the other voters get to save their votes. It is a multiple of what this node's vote took, so it
   * is negligible on healthy disks. It doubles with each term that adds nothing to the log, so a leader resets it.
   */
  #backoffMs(): number {
    const doublings = Math.min(this.#currentTerm - this.log.lastTerm, maxBackoffDoublings);
    const saveMs = this.#now - this.#hardStateSaveAt;
    return Math.min(2 * saveMs * 2 ** doublings, 2 * maxSyncMs);
  }

  #decideCampaign(campaign: Campaign): void {
    if (campaign.isWon) {
      if (campaign.preVote) this.#startElection(false);
      else this.#becomeLeader();
    } else if (campaign.isLost) {
      if (campaign === this.#election) this.#election = null;
      this.#becomeFollower(this.#currentTerm, -1);
    }
  }

  #becomeLeader(): void {
    this.#currentRole = "leader";
    this.#preVote = null;
    this.#election = null;
    this.#leaderId = this.id;
    this.#leader = new Leader(
      this.id,
      this.#currentTerm,
      this.#knownVersions,
      this.#options,
      this.log,
      this.#now,
    );
    this.#leader.setDiskIsLow(this.#diskIsLow);
  }

  /** Does what a reply or a save has made possible: commits, confirms reads, hands over. */
  #advanceLeader(leader: Leader): void {
    const before = this.log.commitIndex;
    const index = leader.commitCandidate();
    if (index !== 0) {
      this.log.commitTo(index);
      leader.committed(before + 1, index, this.#now);
      leader.continueChange(this.#now);
    }
    const read = leader.confirmReads();
    if (read !== null) this.#outbox.reads.push(read);
    const successor = leader.takeReadyTransfer();
    if (successor !== -1) {
      const request: TimeoutNow = { type: "TimeoutNow", term: this.#currentTerm, from: this.id };
      this.#outbox.requests.push({ to: successor, request });
    }
  }

  // --- joining

  /** Another node has the log of this cluster. Returns whether this node has kept the cluster from beginning anew. */
  clusterIsOld(): boolean {
    // The other nodes without data ask for this node's term, and so they learn it, too.
    return this.#joining !== null && this.#stepDownIfNewer(1);
  }

  #newJoining(): Joining {
    return new Joining(this.#options.random, this.#now);
  }

  #askOthers(joining: Joining): void {
    if (this.#now < joining.askAt) return;
    joining.askAt = this.#now + this.#options.minElectionTimeoutMs / 2;
    for (const peer of joining.unheard(this.#otherVoters))
      this.#outbox.requests.push({ to: peer, request: askForTerm(this.id) });
  }

  #heardTerm(joining: Joining, from: number, term: number): void {
    joining.heardFrom(from, term);
    const isNew =
      joining.clusterIsNew(this.#otherVoters) &&
      this.#currentTerm === 0 &&
      this.log.lastIndex === 0;
    if (isNew) this.#becomeVoter(-1);
  }

  /** Obeys a leader that says that this node may vote again, or has lost entries: see `Joining`. */
  #noteVotingRight({ admits, from }: AppendEntries, success: boolean): void {
    const joining = this.#joining;
    if (joining === null) {
      if (admits === lostEntries) this.#loseVote();
    } else if (success && admits === joining.nonce) {
      // This node may have voted in this term and forgotten it, so it votes for no other than the leader.
      this.#becomeVoter(this.#votedFor === -1 ? from : this.#votedFor);
    }
  }

  #loseVote(): void {
    this.#joining = this.#newJoining();
    this.#hardStateDirty = true;
  }

  #becomeVoter(votedFor: number): void {
    this.#joining = null;
    this.#votedFor = votedFor;
    this.#hardStateDirty = true;
    this.#resetElectionTimer();
  }

  // --- terms and votes

  /**
   * The leader of `term` sent a message. Returns false if the term is stale: then nothing changes, and
   * the election timer goes on.
   */
  #acceptLeader(term: number, from: number): boolean {
    if (term < this.#currentTerm) return false;
    // A second leader in one term must be another process that runs under this node's id.
    if (term === this.#currentTerm && this.#leader !== null) return false;
    this.#becomeFollower(term, from);
    this.#peerPolicy.leaderSeen(from, term);
    this.#leaderHeardAt = this.#now;
    this.#quickPreVotesLeft = 0;
    this.#resetElectionTimer();
    return true;
  }

  #stepDownIfNewer(term: number): boolean {
    if (term <= this.#currentTerm) return false;
    this.#becomeFollower(term, -1);
    return true;
  }

  /**
   * Thesis §4.2.3: a node that hears from a leader helps nobody to replace this leader. That holds even
   * after it has learned of a newer term, because the leader may rely on it for a lease.
   */
  get #hasLiveLeader(): boolean {
    if (this.#leader !== null) return true;
    return this.#now - this.#leaderHeardAt < this.#options.minElectionTimeoutMs;
  }

  #decidePreVote(request: RequestVote): boolean {
    if (this.#hasLiveLeader || request.term <= this.#currentTerm) return false;
    // The vote that is being saved may decide the current election, which a new term would void.
    if (this.#isSavingVote) return false;
    if (!this.log.isUpToDate(request.lastLogIndex, request.lastLogTerm)) return false;
    if (this.#preVote !== null) this.#giveWayTo(request);
    return true;
  }

  /**
   * If two nodes ask for pre-votes at once, both may win them, vote for themselves and split the vote.
   * So the node with the older log gives up; of two equal logs, the node with the lower id does.
   */
  #giveWayTo({ from, lastLogIndex, lastLogTerm }: RequestVote): void {
    const equal = lastLogIndex === this.log.lastIndex && lastLogTerm === this.log.lastTerm;
    if (equal && from < this.id) return;
    this.#becomeFollower(this.#currentTerm, -1);
    if (this.#quickPreVotesLeft > 0) this.#hurry(this.#options.heartbeatMs);
  }

  #decideVote(request: RequestVote): boolean {
    if (request.term < this.#currentTerm) return false;
    if (this.#hasLiveLeader && !request.leadershipTransfer) return false;
    this.#stepDownIfNewer(request.term);
    const free = this.#votedFor === -1 || this.#votedFor === request.from;
    if (!free || this.#leaderId !== -1) return false;
    if (!this.log.isUpToDate(request.lastLogIndex, request.lastLogTerm)) return false;
    if (this.#votedFor === -1) {
      this.#votedFor = request.from;
      this.#hardStateDirty = true;
    }
    this.#resetElectionTimer();
    return true;
  }

  #voteStateOf(request: RequestVote, granted: boolean): number {
    if (granted) return voteState.granted;
    return request.term < this.#currentTerm ? voteState.expired : voteState.refused;
  }

  #appendReply(success: boolean, updateNextIndex: number): AppendEntriesReply {
    return {
      type: "AppendEntriesReply",
      term: this.#currentTerm,
      success,
      updateNextIndex,
      joining: this.#joining?.nonce,
      avoidLeadership: this.#diskIsLow ? true : undefined,
    };
  }

  /** Raft §5.2: each timeout is random, so that votes are rarely split, and not again and again. */
  #resetElectionTimer(): void {
    const { minElectionTimeoutMs, maxElectionTimeoutMs, random } = this.#options;
    const spread = maxElectionTimeoutMs - minElectionTimeoutMs;
    this.#electionAt = this.#now + minElectionTimeoutMs + random() * spread;
  }

  #preVoteSoon(): void {
    this.#quickPreVotesLeft = maxQuickPreVotes;
    this.#hurry(0);
  }

  /** Asks for the next pre-vote soon, at a random time, so that two nodes don't ask at once. */
  #hurry(waitMs: number): void {
    if (waitMs > 0) this.#quickPreVotesLeft--;
    const next = this.#now + waitMs + this.#options.random() * this.#options.heartbeatMs;
    this.#electionAt = Math.min(this.#electionAt, next);
  }

  // --- bookkeeping

  get #hardStateUnsaved(): boolean {
    return this.#hardStateDirty || this.#hardStateSaveId > this.#durableSaveId;
  }

  #takeHardState(): HardState | null {
    if (!this.#hardStateDirty) return null;
    this.#hardStateDirty = false;
    const hardState = { term: this.#currentTerm, votedFor: this.#votedFor };
    return this.#joining === null ? hardState : { ...hardState, joining: true };
  }

  #nextSaveId(): number {
    if (this.#durableSaveId === this.#lastSaveId) this.#diskMovedAt = this.#now;
    return ++this.#lastSaveId;
  }

  #softState(): SoftState {
    const state = { role: this.#currentRole, term: this.#currentTerm, leader: this.#leaderId };
    return this.#steppedDown === undefined ? state : { ...state, steppedDown: this.#steppedDown };
  }

  #softStateChanged(): boolean {
    const { role, term, leader } = this.#reported;
    return role !== this.#currentRole || term !== this.#currentTerm || leader !== this.#leaderId;
  }
}

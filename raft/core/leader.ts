import {
  EntryType,
  firstVersion,
  hasClusterId,
  nativeVersion,
  versionEntry,
} from "./clusterVersions.js";
import { Configuration } from "./configuration.js";
import { maxSyncMs, type CoreOptions, type ProposeRejection } from "./coreOptions.js";
import {
  beginChange,
  completeChange,
  encodeMembers,
  promote,
  whyImpossible,
  type Members,
} from "./members.js";
import { plainPolicy, type PeerPolicy } from "./peerPolicy.js";
import type { Progress } from "./progress.js";
import { entryBytes, type RaftLog } from "./raftLog.js";
import { ReadRounds } from "./readRounds.js";
import type { Outbox } from "./outbox.js";
import type {
  AppendContext,
  AppendEntriesReply,
  LogEntry,
  ProgressState,
  ReadState,
  SnapshotMeta,
} from "./types.js";

const noEntries: readonly LogEntry[] = [];

/** What an observer sees of a follower. */
export interface FollowerStatus {
  readonly id: number;
  readonly matchIndex: number;
  readonly nextIndex: number;
  readonly state: ProgressState;
  /** When the follower last answered, in ms. */
  readonly lastAckAt: number;
  /** False while `lastAckAt` is only the time when this leader began to send to the follower. */
  readonly hasAnswered: boolean;
  /** True while the follower counts for no majority: see `Joining`. */
  readonly joining: boolean;
}

/** A transfer of leadership that is under way (thesis §3.10). */
interface Transfer {
  readonly to: number;
  /** When the leader gives up the transfer and takes commands again, in ms. */
  readonly until: number;
  /** The leader began the transfer itself, because its disk is nearly full. */
  readonly diskIsLow: boolean;
  /** The successor was told to campaign, and may do so at any time. */
  isTold: boolean;
}

/**
 * After an attempt to hand over leadership, a leader whose disk is nearly full waits so many times
 * `maxElectionTimeoutMs`.
 */
const handOverPause = 4;

/**
 * An operator can raise the version of the cluster without a follower that has been silent for so many
 * times `maxElectionTimeoutMs`. A pause of its process is shorter.
 */
const timeoutsUntilGone = 4;

/**
 * A learner has so many times `maxElectionTimeoutMs` to get an entry and to acknowledge it. With less time, one that is
 * far away or has a slow disk could never catch up while others write.
 */
const catchUpTimeouts = 2;

/** Why the members can't change at the moment: the same request can succeed soon. */
export const membersBusy = {
  isChanging: "another change of the members is under way: try again soon",
  takesNoEntries: "the leader takes no writes at the moment: try again soon",
} as const;

/**
 * How long a lease lasts (thesis §6.4.1). It begins when the leader sends a heartbeat that a majority
 * answers. Each node of this majority then refuses its vote for an election timeout, by its own clock,
 * which may run faster than the leader's.
 */
function leaseMs(options: CoreOptions): number {
  return options.minElectionTimeoutMs / (1 + options.maxLeaseClockDriftPpm / 1_000_000);
}

/** The state that a node has only while it leads, for one term. */
export class Leader {
  readonly term: number;
  /** Index of the no-op that opened the term; reads wait until it is committed (thesis §6.4). */
  readonly termStartIndex: number;
  readonly #id: number;
  #configuration: Configuration;
  readonly #options: CoreOptions;
  /** The newest version of the cluster that this leader may log. */
  readonly #maxVersion: number;
  readonly #log: RaftLog;
  readonly #policy: PeerPolicy;
  #followers: readonly Progress[] = [];
  #byId: ReadonlyMap<number, Progress> = new Map();
  /** What `RaftCore.memberKnows` was told. */
  readonly #knownVersions: ReadonlyMap<number, number>;
  /** A learner that has this entry has caught up (thesis §4.2.1): it was the last committed one a moment ago. */
  #caughtUpIndex: number;
  /** When `#caughtUpIndex` was set. */
  #catchUpSince: number;
  readonly #reads = new ReadRounds();
  #heartbeatAt: number;
  #quorumCheckAt: number;
  #uncommittedBytes = 0;
  /** The entry whose commit latency is being measured, or 0, and when it was first sent. */
  #timedIndex = 0;
  #timedSince = 0;
  #lastCommitMs = 0;
  /** The highest index that was sent to any follower. */
  #lastSentIndex = 0;
  #transfer: Transfer | null = null;
  /** From the first TimeoutNow on: a successor may win an election at any time in this term. */
  #leaseIsForfeit = false;
  #diskIsLow = false;
  /** When a leader whose disk is nearly full may next try to hand over leadership. */
  #handOverAt = -Infinity;

  constructor(
    id: number,
    term: number,
    knownVersions: ReadonlyMap<number, number>,
    options: CoreOptions,
    log: RaftLog,
    now: number,
  ) {
    this.#id = id;
    this.term = term;
    this.#configuration = log.configurations.newest.value;
    this.#knownVersions = knownVersions;
    this.#options = options;
    this.#log = log;
    this.#policy = options.peerPolicy ?? plainPolicy;
    const { knownVersion = firstVersion.version } = options;
    this.#maxVersion = this.#policy.raisesVersion ? knownVersion : firstVersion.version;
    this.#followConfiguration(log.lastIndex + 1, now);
    this.#heartbeatAt = now + options.heartbeatMs;
    this.#quorumCheckAt = now + options.maxElectionTimeoutMs;
    this.termStartIndex = log.lastIndex + 1;
    this.#caughtUpIndex = this.termStartIndex;
    this.#catchUpSince = now;
    log.append([this.#createOpeningEntry()]);
  }

  /**
   * A term opens with a no-op. The first leader of a new or restored cluster logs the version and the id instead, so
   * that no command precedes them. It waits for no member, because no binary has used this log before.
   */
  #createOpeningEntry(): LogEntry {
    const { newest } = this.#log.versions;
    const isRestored = newest.version >= nativeVersion && !hasClusterId(newest);
    if (this.#log.lastIndex === 0 || isRestored) {
      const supported = Math.min(this.#maxVersion, ...this.#knownVersions.values());
      const version = Math.max(supported, newest.version);
      if (version >= nativeVersion) return this.#createVersionEntry(version);
    }
    return { index: this.termStartIndex, term: this.term, command: this.#options.noop };
  }

  // --- time

  /** When `tick` must be called at the latest, in ms. */
  get nextDeadline(): number {
    return Math.min(this.#heartbeatAt, this.#quorumCheckAt);
  }

  /**
   * The recent time from sending an entry to committing it, in ms, at most `maxSyncMs`. It is about one sync of the
   * followers' disks, so deadlines that wait for a disk grow and shrink with it.
   */
  commitMs(now: number): number {
    const pendingMs = this.#timedIndex === 0 ? 0 : now - this.#timedSince;
    return Math.min(Math.max(this.#lastCommitMs, pendingMs), maxSyncMs);
  }

  /**
   * CheckQuorum (thesis §6.2): returns false when no majority has answered for an election timeout,
   * so that a leader that was cut off does not go on believing that it leads.
   */
  tick(now: number): boolean {
    if (this.#transfer !== null && now >= this.#transfer.until) this.#transfer = null;
    if (this.#log.versions.newest.version < this.#maxVersion) this.#raiseVersion(now);
    const catchUpMs = catchUpTimeouts * this.#options.maxElectionTimeoutMs + this.#diskWaitMs(now);
    if (now >= this.#catchUpSince + catchUpMs) {
      this.#catchUpSince = now;
      this.#caughtUpIndex = Math.max(this.termStartIndex, this.#log.commitIndex);
    }
    this.continueChange(now);
    if (now >= this.#quorumCheckAt) {
      this.#quorumCheckAt = now + this.#options.minElectionTimeoutMs / 2;
      const since = this.#quorumOf(now, (follower) => follower.lastAckAt);
      if (now - since >= this.#options.maxElectionTimeoutMs) return false;
    }
    return true;
  }

  /** The time that a follower may need to finish its current sync, save new entries, and save a vote. */
  #diskWaitMs(now: number): number {
    return 3 * this.commitMs(now);
  }

  // --- commands and commitment

  /** Appends commands as one batch, or refuses them all: see `RaftCore.propose`. */
  propose(commands: readonly Uint8Array[]): number | ProposeRejection {
    if (this.#transfer !== null) return "handingOver";
    if (this.#diskIsLow) return "diskIsLow";
    const first = this.#log.lastIndex + 1;
    const { term } = this;
    const entries = commands.map((command, i): LogEntry => ({ index: first + i, term, command }));
    let bytes = 0;
    for (const entry of entries) bytes += entryBytes(entry);
    // A batch above the bound is taken when nothing else waits: otherwise it could never pass.
    if (
      this.#uncommittedBytes > 0 &&
      this.#uncommittedBytes + bytes > this.#options.maxUncommittedBytes
    )
      return "overloaded";
    this.#uncommittedBytes += bytes;
    this.#log.append(entries);
    return this.#log.lastIndex;
  }

  // --- the version of the cluster

  /** `knownVersions` has changed for this member. */
  memberKnows(member: number): void {
    const follower = this.#byId.get(member);
    if (follower !== undefined) follower.knownVersion = this.#knownVersions.get(member) ?? 1;
  }

  /** See `RaftCore.raiseClusterVersion`. */
  insistOnVersion(now: number): string | null {
    const { knownVersion: version = firstVersion.version } = this.#options;
    if (this.#log.versions.newest.version >= version) return null;
    if (version > this.#maxVersion) return "C++ nodes may take part, and know only version 1";
    const goneSince = now - timeoutsUntilGone * this.#options.maxElectionTimeoutMs;
    const old = this.#followers.find(
      ({ knownVersion, lastAckAt }) => knownVersion < version && lastAckAt > goneSince,
    );
    if (old !== undefined)
      return `node ${old.id} may be running, and does not know version ${version}: update it first`;
    return this.#logVersion(version) ? null : "the leader takes no writes at the moment";
  }

  /**
   * Raises the version to the newest one that all members know. A member that is down may come back with
   * an older program, so all must have answered lately.
   */
  #raiseVersion(now: number): void {
    const answeredSince = now - this.#options.maxElectionTimeoutMs;
    let version = this.#maxVersion;
    for (const { knownVersion, ackedSentAt } of this.#followers)
      version = Math.min(version, ackedSentAt > answeredSince ? knownVersion : 0);
    if (version > this.#log.versions.newest.version) this.#logVersion(version);
  }

  #logVersion(version: number): boolean {
    if (this.#transfer !== null || this.#diskIsLow) return false;
    this.#append(this.#createVersionEntry(version));
    return true;
  }

  #createVersionEntry(version: number): LogEntry {
    const { random } = this.#options;
    const { newest } = this.#log.versions;
    const id = hasClusterId(newest) ? newest.id : newest.id.map(() => Math.floor(random() * 256));
    return versionEntry(this.#log.lastIndex + 1, this.term, { version, id });
  }

  #logNoop(): void {
    const { term } = this;
    this.#append({ index: this.#log.lastIndex + 1, term, command: this.#options.noop });
  }

  #append(entry: LogEntry): void {
    this.#uncommittedBytes += entryBytes(entry);
    this.#log.append([entry]);
  }

  // --- the members of the cluster (Raft §6)

  /** See `RaftCore.changeMembers`. */
  changeMembers(next: Members, now: number): number | string {
    if (this.#log.versions.newest.version < nativeVersion)
      return "the members can't change while the cluster is in C++-compatible mode";
    if (this.#isChanging) return membersBusy.isChanging;
    if (!this.#takesEntries) return membersBusy.takesNoEntries;
    const { record } = this.#configuration;
    const whyNot = whyImpossible(record, next);
    if (whyNot !== null) return whyNot;
    if (!this.#canElect(next))
      return "too many of these voters lack their data or are silent: try again when they can vote";
    return this.#logMembers(beginChange(record, next), now);
  }

  /**
   * Whether a majority does not need nodes that are joining, or may be. If it did, the change would stop the cluster
   * for ever, because these nodes vote again only with the help of a leader.
   */
  #canElect(next: Members): boolean {
    const able = next.members.filter(({ id }) => this.#byId.get(id)?.mayVote ?? true);
    return new Configuration(next).hasQuorum(new Set(able.map(({ id }) => id)));
  }

  /**
   * Takes the steps that the leader takes without a request: it names the members of the node list in the log,
   * makes voters of learners that have caught up, and completes a joint change.
   */
  continueChange(now: number): void {
    const { record, isJoint, hasCandidates } = this.#configuration;
    const isFirst = record.index === 0;
    if (!isJoint && !hasCandidates && !isFirst) return;
    if (this.#log.versions.newest.version < nativeVersion || !this.#takesEntries) return;
    if (record.index > this.#log.commitIndex || this.#log.commitIndex < this.termStartIndex) return;
    if (isFirst) this.#logMembers(record, now);
    else if (!isJoint) this.#promoteLearners(now);
    else if (this.#configuration.hasVoter(this.#id)) this.#logMembers(completeChange(record), now);
    else this.#handOverToStayingVoter(now);
  }

  /** Whether the newest record of the members is not committed, or begins a change that is not complete. */
  get #isChanging(): boolean {
    const { record, isJoint } = this.#configuration;
    const { commitIndex } = this.#log;
    return isJoint || record.index > commitIndex || commitIndex < this.termStartIndex;
  }

  get #takesEntries(): boolean {
    return this.#transfer === null && !this.#diskIsLow;
  }

  #logMembers(members: Members, now: number): number {
    const index = this.#log.lastIndex + 1;
    const command = encodeMembers({ ...members, index });
    this.#append({ index, term: this.term, command, type: EntryType.members });
    this.#followConfiguration(index, now);
    return index;
  }

  /** Thesis §4.2.1: a learner that lacks only entries of the last moments does not delay commitment. */
  #promoteLearners(now: number): void {
    const { record } = this.#configuration;
    const ready = record.members.filter(({ id, role, becomesVoter }) => {
      const follower = this.#byId.get(id);
      if (role !== "learner" || becomesVoter !== true || follower === undefined) return false;
      const answers = now - follower.lastAckAt < this.#options.minElectionTimeoutMs;
      return answers && follower.mayVote && follower.matchIndex >= this.#caughtUpIndex;
    });
    if (ready.length === 0) return;
    const next = promote(record, new Set(ready.map(({ id }) => id)));
    this.#logMembers(beginChange(record, next), now);
  }

  /**
   * This leader leaves the cluster, so another one must complete the change. The process of a new voter has just
   * started, and would be slow at first, so an old one is preferred.
   */
  #handOverToStayingVoter(now: number): void {
    const { oldVoters } = this.#configuration.record;
    const isOld = ({ id, canTakeOver }: Progress): boolean => canTakeOver && oldVoters.includes(id);
    const old = this.#furthest(now, isOld);
    const successor = old === -1 ? this.bestSuccessor(now) : old;
    if (now < this.#handOverAt || !this.beginTransfer(successor, now)) return;
    this.#handOverAt = now + handOverPause * this.#options.maxElectionTimeoutMs;
  }

  /** Replicates to the members of the newest configuration, and to new ones from `nextIndex` on. */
  #followConfiguration(nextIndex: number, now: number): void {
    this.#configuration = this.#log.configurations.newest.value;
    this.#followers = this.#configuration.membersWithout(this.#id).map((id) => {
      const known = this.#byId.get(id);
      if (known !== undefined) return known;
      const follower = this.#policy.newProgress(id, this.#log, this.#options, now);
      follower.nextIndex = nextIndex;
      follower.knownVersion = this.#knownVersions.get(id) ?? firstVersion.version;
      return follower;
    });
    this.#byId = new Map(this.#followers.map((follower) => [follower.id, follower]));
  }

  /**
   * The index that may be committed, or 0: a majority has it durably, and it is of this term
   * (Raft §5.3, §5.4.2). The leader counts itself only once its own disk has the entry.
   */
  commitCandidate(): number {
    const index = this.#quorumOf(this.#log.durableIndex, (follower) => follower.matchIndex);
    return index > this.#log.commitIndex && this.#log.term(index) === this.term ? index : 0;
  }

  /** The entries from `from` to `to` are committed. */
  committed(from: number, to: number, now: number): void {
    if (this.#timedIndex !== 0 && to >= this.#timedIndex) {
      this.#lastCommitMs = now - this.#timedSince;
      this.#timedIndex = 0;
    }
    for (let index = Math.max(from, this.termStartIndex + 1); index <= to; index++)
      this.#uncommittedBytes -= this.#log.bytesAt(index);
  }

  // --- reads

  /** See `RaftCore.requestRead`. */
  joinRead(): number {
    return this.#reads.join();
  }

  confirmReads(): ReadState | null {
    if (!this.#reads.isOpen) return null;
    return this.#reads.confirm(
      this.#quorumOf(this.#reads.stamp, (follower) => follower.ackedRound),
      this.#log.commitIndex,
    );
  }

  /**
   * Whether at `now` no newer leader can exist (thesis §6.4.1), and this leader knows all that older
   * ones committed. This rests on CheckQuorum and on the refusal of votes while a leader is alive. A
   * transfer of leadership sets both aside, so it ends the lease.
   */
  holdsLease(now: number): boolean {
    if (this.#leaseIsForfeit || this.#transfer !== null) return false;
    if (this.#log.commitIndex < this.termStartIndex) return false;
    const followedSince = this.#quorumOf(now, (follower) => follower.ackedSentAt);
    return now - followedSince < leaseMs(this.#options);
  }

  /**
   * The largest value that a majority has reached. `own` is this node's value; a joining follower has
   * reached none.
   */
  #quorumOf(own: number, valueOf: (follower: Progress) => number): number {
    return this.#configuration.quorumValue((voter) => {
      if (voter === this.#id) return own;
      const follower = this.#byId.get(voter)!;
      return follower.joining === 0 ? valueOf(follower) : -Infinity;
    });
  }

  // --- replies of the followers

  replied(from: number, context: AppendContext, reply: AppendEntriesReply, now: number): void {
    const follower = this.#byId.get(from);
    if (follower === undefined || context.term !== this.term) return;
    if (!follower.noteVotingRight(context, reply)) return;
    if (follower.awaitsNewEntry) this.#logNoop();
    follower.answered(context, now);
    if (follower.id === this.#transfer?.to && !follower.canTakeOver) this.#cancelHandOver();
    if (reply.success) follower.succeeded(context);
    else follower.refused(context, reply.updateNextIndex);
    // The follower got the entries from an earlier leader, and needs no snapshot any more.
    if (follower.state === "snapshot" && follower.matchIndex + 1 >= this.#log.firstIndex)
      follower.becomeProbe();
  }

  failed(to: number, context: AppendContext): void {
    if (context.term === this.term) this.#byId.get(to)?.failed(context);
  }

  snapshotSent(to: number, meta: SnapshotMeta, installed: boolean, now: number): void {
    const follower = this.#byId.get(to);
    if (follower === undefined) return;
    follower.transferring = false;
    if (follower.state !== "snapshot") return;
    if (installed) follower.lastAckAt = now;
    follower.snapshotEnded(meta.index, installed);
  }

  /** The follower took a chunk of a snapshot: it is alive although it appends nothing. */
  heardFrom(from: number, now: number): void {
    const follower = this.#byId.get(from);
    if (follower !== undefined) follower.lastAckAt = now;
  }

  status(): FollowerStatus[] {
    return this.#followers.map((follower) => ({
      id: follower.id,
      matchIndex: follower.matchIndex,
      nextIndex: follower.nextIndex,
      state: follower.state,
      lastAckAt: follower.lastAckAt,
      hasAnswered: follower.hasAnswered,
      joining: follower.joining !== 0,
    }));
  }

  // --- transfer of leadership (thesis §3.10)

  /**
   * The leader takes no commands until the follower `to` has caught up and was told to campaign.
   * Returns false when `to` is not a follower that votes.
   */
  beginTransfer(to: number, now: number, diskIsLow = false): boolean {
    if (this.#byId.get(to)?.joining !== 0 || !this.#configuration.hasVoter(to)) return false;
    this.#transfer = { to, until: now + this.transferTimeoutMs(now), diskIsLow, isTold: false };
    return true;
  }

  transferTimeoutMs(now: number): number {
    return this.#options.maxElectionTimeoutMs + this.#diskWaitMs(now);
  }

  /** The follower that TimeoutNow must be sent to now, or -1. */
  takeReadyTransfer(): number {
    const transfer = this.#transfer;
    if (transfer === null || transfer.isTold) return -1;
    if (this.#byId.get(transfer.to)!.matchIndex !== this.#log.lastIndex) return -1;
    transfer.isTold = true;
    this.#leaseIsForfeit = true;
    return transfer.to;
  }

  /**
   * The follower to hand leadership to, or -1 when none has answered lately: the one with the longest
   * log, if possible of those whose disks have room.
   */
  bestSuccessor(now: number): number {
    const best = this.#successorWithRoom(now);
    return best === -1 ? this.#furthest(now, () => true) : best;
  }

  /** See `RaftCore.setDiskIsLow`. */
  setDiskIsLow(diskIsLow: boolean): void {
    this.#diskIsLow = diskIsLow;
    if (!diskIsLow) this.#cancelHandOver();
  }

  /** Begins to hand over leadership if this node's disk is nearly full and another one has room. */
  handOverIfDiskIsLow(now: number): boolean {
    if (!this.#diskIsLow || this.#transfer !== null || now < this.#handOverAt) return false;
    const successor = this.#successorWithRoom(now);
    if (successor === -1) return false;
    this.#handOverAt = now + handOverPause * this.#options.maxElectionTimeoutMs;
    return this.beginTransfer(successor, now, true);
  }

  /** The reason for the transfer is gone. Once the successor was told to campaign, it is too late. */
  #cancelHandOver(): void {
    if (this.#transfer?.diskIsLow !== true || this.#transfer.isTold) return;
    this.#transfer = null;
    this.#handOverAt = -Infinity;
  }

  #successorWithRoom(now: number): number {
    return this.#furthest(now, (follower) => follower.canTakeOver);
  }

  /**
   * Returns the follower with the longest log among the voters that have answered lately and for which `suits` is
   * true. Returns -1 if there is none.
   */
  #furthest(now: number, suits: (follower: Progress) => boolean): number {
    let best: Progress | undefined;
    for (const follower of this.#followers) {
      if (now - follower.lastAckAt >= this.#options.minElectionTimeoutMs) continue;
      if (follower.joining !== 0 || !suits(follower)) continue;
      if (!this.#configuration.hasVoter(follower.id)) continue;
      if (best === undefined || follower.matchIndex > best.matchIndex) best = follower;
    }
    return best?.id ?? -1;
  }

  // --- requests to the followers

  /** Writes whatever is due to each follower into `outbox`. */
  replicate(outbox: Outbox, now: number): void {
    this.#beginReadRound(outbox);
    const beat = now >= this.#heartbeatAt;
    if (beat) this.#heartbeatAt = now + this.#options.heartbeatMs;
    for (const follower of this.#followers) this.#replicateTo(follower, beat, outbox, now);
  }

  /** Whether `replicate` has something to do. */
  isDue(now: number): boolean {
    if (now >= this.#heartbeatAt || this.#reads.canBegin) return true;
    return this.#followers.some(
      (follower) =>
        this.#hasEntriesFor(follower) || (this.#owesRound(follower) && follower.canBeat),
    );
  }

  #beginReadRound(outbox: Outbox): void {
    if (!this.#reads.canBegin) return;
    this.#reads.begin(Math.max(this.#log.commitIndex, this.termStartIndex));
    // A node that is alone in its cluster has its majority at once.
    const alone = this.confirmReads();
    if (alone !== null) outbox.reads.push(alone);
  }

  #replicateTo(follower: Progress, beat: boolean, outbox: Outbox, now: number): void {
    if (beat) follower.resume();
    const before = follower.sequence;
    while (this.#hasEntriesFor(follower)) {
      if (!this.#sendEntries(follower, outbox, now)) break;
    }
    const entriesSuffice = follower.sequence !== before && follower.isPrompt;
    if (entriesSuffice || !(beat || this.#owesRound(follower)) || !follower.canBeat) return;
    const { heartbeatIndex } = follower;
    const prevLogTerm = heartbeatIndex === 0 ? 0 : this.#log.term(heartbeatIndex);
    this.#send(follower, heartbeatIndex, prevLogTerm, noEntries, outbox, now);
  }

  /**
   * The leader's own disk is held to the same limit as a follower. A majority may commit without this
   * disk (thesis §10.2.1), but what it has yet to write must not grow without end.
   */
  #hasEntriesFor(follower: Progress): boolean {
    const last = Math.min(
      this.#log.lastSendable(this.#options.maxInflightBytes),
      this.#lastFor(follower),
    );
    return follower.nextIndex <= last && follower.canSend;
  }

  /**
   * A learner gets only committed entries. If a former voter got the entry that makes it a learner earlier, and the
   * others lost this entry in a crash, the cluster would stop for ever: they would still need its vote, and its
   * longer log would deny it to them (thesis §4.2.2).
   */
  #lastFor({ id, lastOfNext }: Progress): number {
    const last = this.#configuration.decides(id) ? Infinity : this.#log.commitIndex;
    return Math.min(last, lastOfNext);
  }

  /** Whether the open read round has yet to be sent to the follower. */
  #owesRound(follower: Progress): boolean {
    return this.#reads.isOpen && follower.sentRound !== this.#reads.stamp;
  }

  /** Returns false when the follower needs a snapshot instead. */
  #sendEntries(follower: Progress, outbox: Outbox, now: number): boolean {
    const prevLogIndex = follower.nextIndex - 1;
    const prevLogTerm = this.#log.term(prevLogIndex);
    if (prevLogTerm < 0) {
      follower.becomeSnapshot();
      if (!follower.transferring) outbox.snapshots.push({ to: follower.id, term: this.term });
      follower.transferring = true;
      return false;
    }
    const maxCount = Math.min(
      this.#options.maxAppendEntries,
      this.#lastFor(follower) - prevLogIndex,
    );
    const entries = this.#log.slice(follower.nextIndex, maxCount, follower.maxBatchBytes);
    this.#send(follower, prevLogIndex, prevLogTerm, entries, outbox, now);
    this.#startTiming(prevLogIndex + entries.length, now);
    return true;
  }

  /** Times one entry at a time, and never a retransmission, which the follower may have saved already. */
  #startTiming(index: number, now: number): void {
    if (index <= this.#lastSentIndex) return;
    this.#lastSentIndex = index;
    if (this.#timedIndex !== 0 || index <= this.#log.commitIndex) return;
    this.#timedIndex = index;
    this.#timedSince = now;
  }

  #send(
    follower: Progress,
    prevLogIndex: number,
    prevLogTerm: number,
    entries: readonly LogEntry[],
    outbox: Outbox,
    now: number,
  ): void {
    let bytes = 0;
    for (const entry of entries) bytes += entryBytes(entry);
    const isHeartbeat = entries.length === 0;
    const context: AppendContext = {
      term: this.term,
      prevLogIndex,
      lastIndex: prevLogIndex + entries.length,
      bytes,
      inflightBytes: follower.inflightBytes + bytes,
      mayOvertake: isHeartbeat && follower.heartbeatsOvertake,
      provesLoss: follower.refusalProvesLoss(prevLogIndex, isHeartbeat),
      readRound: this.#reads.stamp,
      sentAt: now,
      sequence: follower.sequence + 1,
    };
    outbox.requests.push({
      to: follower.id,
      request: {
        type: "AppendEntries",
        term: this.term,
        from: this.#id,
        prevLogIndex,
        prevLogTerm,
        entries,
        leaderCommit: this.#log.commitIndex,
        admits: follower.admission,
      },
      context,
    });
    follower.sent(context);
  }
}

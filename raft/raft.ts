import { noBytes } from "../lib/bytes.js";
import { realEnvironment, type RaftEnvironment } from "../lib/environment.js";
import { silentLogger, type Logger } from "../lib/logger.js";
import type { ApplyChan } from "./applyChan.js";
import {
  Configuration,
  RaftCore,
  type FollowerStatus,
  type LeaseRead,
  type Members,
  type Ready,
  type Reply,
} from "./core/index.js";
import { firstVersion } from "./core/clusterVersions.js";
import type {
  AppendEntries,
  AppendEntriesReply,
  InstallSnapshot,
  InstallSnapshotReply,
  OutgoingReply,
  OutgoingRequest,
  RequestVote,
  RequestVoteReply,
  SnapshotMeta,
  SnapshotTransfer,
  SoftState,
  TimeoutNow,
  TimeoutNowReply,
} from "./core/types.js";
import { ApplyFeed } from "./driver/applyFeed.js";
import { snapshotOf } from "./driver/snapshotReceiver.js";
import { CoreClock } from "./driver/coreClock.js";
import { FollowerReads } from "./driver/followerReads.js";
import { compactionPoint, Snapshots, type TrailingLog } from "./driver/snapshots.js";
import { PutTimes } from "./driver/putTimes.js";
import { HeldMessages, PendingReads, type Messages } from "./driver/waiting.js";
import { raftDefaults, type RaftOptions } from "./options.js";
import type { DiskSpace, Persister } from "./persister/persister.js";
import type { UnaryChannel } from "../rpc/api/service.js";
import type { RaftConfig, RaftStatus, StartResult } from "./raftConfig.js";
import type { RaftPeer } from "./raftPeer.js";
import { checkTerm } from "./transport/checkRequests.js";

const noSnapshot: SnapshotMeta = { index: 0, term: 0 };

/**
 * One member of a Raft group. This class drives `RaftCore`: it gives the core a clock, a disk, the other
 * nodes and a state machine.
 *
 *     requests, start, timers, disk -> core --(end of the turn)--> Ready -> peers, persister, applyChan
 *
 * An input only changes the core. At the end of the turn of the event loop, `#drain` sends, saves and
 * applies everything that this turn's inputs have caused, as one batch.
 */
export class Raft {
  /** Called when the role, the term or the leader has changed. */
  onSoftState: (state: SoftState) => void = () => {};
  /** Called when the members have changed, and again when the change is committed. */
  onMembers: () => void = () => {};
  /**
   * Called once when the node can't go on, because the disk failed or an invariant does not hold. The
   * node acknowledges nothing any more, and its owner should end the process.
   */
  onFailure: (error: Error) => void = () => {};
  readonly putTimes = new PutTimes();
  readonly #config: RaftConfig;
  readonly #options: RaftOptions;
  readonly #environment: RaftEnvironment;
  readonly #log: Logger;
  readonly #clock: CoreClock;
  readonly #peers = new Map<number, RaftPeer>();
  /** What `onMembers` was called for last, and whether that was committed. */
  #toldMembers: Members | null = null;
  #toldIsCommitted = false;
  #me = -1;
  #maxCommandBytes = 0;
  #core!: RaftCore;
  #persister!: Persister;
  #feed!: ApplyFeed;
  #snapshots!: Snapshots;
  #state: "new" | "running" | "stopped" = "new";
  #scheduled = false;
  readonly #reads = new PendingReads();
  readonly #followerReads = new FollowerReads((done) => this.#askLeaderForReadIndex(done));
  readonly #held = new HeldMessages();
  #replyTokens = 0;
  readonly #waitingReplies = new Map<number, (reply: Reply) => void>();
  #isJoining = false;

  constructor(config: RaftConfig = {}) {
    this.#config = config;
    this.#options = { ...raftDefaults, ...config.options };
    this.#environment = config.environment ?? realEnvironment;
    this.#log = config.log ?? silentLogger;
    const { minElectionTimeoutMs } = this.#options;
    this.#clock = new CoreClock(this.#environment, minElectionTimeoutMs, () => this.#drain());
  }

  /**
   * Starts the node `me` with what `persister` recovered. `peers[id]` sends requests to the node `id`;
   * `peers[me]` is null. `RaftConfig.connect` makes the stubs of members that are not in `peers`. If a snapshot
   * was recovered, it is the first message in `applyChan`.
   */
  init(
    peers: readonly (RaftPeer | null)[],
    me: number,
    persister: Persister,
    applyChan: ApplyChan,
  ): void {
    const { hardState, snapshot, entries } = persister.recovered;
    this.#me = me;
    this.#persister = persister;
    const { members } = this.#config;
    const limits = peers.map((peer) => peer?.maxCommandBytes ?? Infinity);
    this.#maxCommandBytes = Math.min(persister.maxCommandBytes, ...limits);
    this.#core = new RaftCore(
      me,
      {
        ...this.#options,
        noop: this.#config.noop ?? noBytes,
        random: () => this.#environment.random(),
        peerPolicy: this.#config.peerPolicy,
        knownVersion: this.knownVersion,
      },
      {
        configuration:
          members === undefined
            ? Configuration.of(peers.keys())
            : new Configuration({ ...members, index: 0 }),
        hardState,
        snapshot: snapshot ?? noSnapshot,
        entries,
      },
      this.#environment.now(),
    );
    this.#snapshots = new Snapshots(persister, this.#options, this.#environment, this.#log);
    this.#feed = new ApplyFeed(applyChan, this.#core.log, () => this.#snapshots.open());
    persister.onFailure = (error) => this.#fail(error);
    persister.onSpace = (space) => this.#spaceChanged(space);
    if (persister.space.isLow) this.#spaceChanged(persister.space);
    applyChan.onDrain = () => this.#schedule();
    peers.forEach((peer, id) => {
      if (peer !== null) this.#addPeer(id, peer);
    });
    this.#state = "running";
    this.#followMembers();
    this.#core.restarted();
    if (snapshot !== null) this.#feed.snapshot(snapshot);
    this.#schedule();
  }

  // --- the interface of the C++ project's class

  /**
   * Appends a command to the log, if this node leads. Once the command is committed, `applyChan` delivers
   * it with the returned index. If another command is delivered with that index, this command was lost.
   */
  start(command: Uint8Array): StartResult {
    const core = this.#core;
    if (this.#state !== "running") return refused(0, null);
    if (core.role === "leader" && command.length > this.maxCommandBytes)
      return refused(core.term, "tooLarge");
    const result = core.propose([command]);
    if (result.outcome === "notLeader") return refused(core.term, null);
    if (result.outcome === "overloaded") this.putTimes.refusedCount++;
    if (result.outcome !== "accepted") return refused(core.term, result.outcome);
    this.putTimes.commandCount++;
    if (this.putTimes.isIdle) this.putTimes.proposed(this.#environment.now());
    this.#schedule();
    return { index: result.lastIndex, term: result.term, isLeader: true, refusal: null };
  }

  getState(): { term: number; isLeader: boolean } {
    if (this.#state === "new") return { term: 0, isLeader: false };
    return { term: this.#core.term, isLeader: this.#core.role === "leader" };
  }

  /**
   * Saves `state`, the state machine's state after the command at `index`, while the node serves requests
   * as before. Then drops the log up to `index`, except for `trailing`. Resolves with false, and does
   * nothing, if another snapshot is being saved or this one is not newer than the last.
   * @param replaces if given, the saved state replaces the last snapshot and the log only when this resolves
   *   with true, and is removed when it resolves with false.
   */
  async snapshot(
    index: number,
    state: Iterable<Uint8Array> | AsyncIterable<Uint8Array>,
    trailing: TrailingLog = { maxEntries: 0, maxBytes: 0 },
    replaces?: Promise<boolean>,
  ): Promise<boolean> {
    const meta = this.#core.log.metaAt(index);
    if (this.#state !== "running" || meta === null || index >= this.#feed.nextIndex) return false;
    const bytes = await this.#snapshots.take(
      meta,
      state,
      replaces,
      () => this.#state === "running",
    );
    if (bytes === null) return false;
    const answeredSince = this.#environment.now() - this.#options.maxElectionTimeoutMs;
    const followers = this.#core.followers().filter(({ lastAckAt }) => lastAckAt >= answeredSince);
    const through = compactionPoint(this.#core.log, index, trailing, {
      after: this.#snapshots.neededAfter(index, followers),
      logBytes: this.#persister.logBytes,
      snapshotBytes: bytes,
    });
    this.#core.compact(through);
    await this.#persister.compact(meta, through);
    this.#log.info({ node: this.#me, ...meta, bytes, through }, "snapshot taken");
    return true;
  }

  /** Whether the state machine should load this snapshot: not if it has opened a newer one. */
  condInstallSnapshot(_lastIncludedTerm: number, lastIncludedIndex: number): boolean {
    return this.#feed.needsSnapshot(lastIncludedIndex);
  }

  // --- what the C++ project's class does not have

  /**
   * Asks for a linearizable read (thesis §6.4). `done` gets the index that the state machine must
   * have applied before it is read, or -1 if this node does not lead.
   */
  readIndex(done: (index: number) => void): void {
    const round = this.#state === "running" ? this.#core.requestRead() : 0;
    if (round === 0) {
      done(-1);
      return;
    }
    this.#reads.add(round, done);
    this.#schedule();
  }

  /**
   * As `readIndex`, but for every node: one that does not lead asks the leader. `done` gets -1 if no leader
   * answers.
   */
  readIndexOfLeader(done: (index: number) => void): void {
    this.#followerReads.add(done);
  }

  #askLeaderForReadIndex(done: (index: number) => void): void {
    const leader = this.leaderHint - 1;
    if (leader === this.#me) return this.readIndex(done);
    const peer = this.#peers.get(leader);
    if (peer?.ReadIndex === undefined) done(-1);
    else peer.ReadIndex(this.#me, done);
  }

  /**
   * A linearizable read without messages: see `RaftOptions.readMode`. Returns null if this node holds no
   * lease; use `readIndex` then. Read the state machine once it has applied `index`, and use what was
   * read only if `leaseHolds` is true afterwards.
   */
  leaseRead(): LeaseRead | null {
    // Most clusters use no leases. Then the clock, which is slow to read, does not matter.
    if (this.#state !== "running" || this.#options.readMode !== "lease") return null;
    return this.#core.leaseRead(this.#environment.now());
  }

  /** Whether the lease still holds, so that what was read since `leaseRead` is up to date. */
  leaseHolds(read: LeaseRead): boolean {
    return this.#state === "running" && this.#core.leaseHolds(read, this.#environment.now());
  }

  /** The options with their defaults filled in. */
  get options(): RaftOptions {
    return this.#options;
  }

  /**
   * Begins to hand leadership to the node `target`, or without a target to the follower that suits best.
   * Returns false if that is impossible.
   */
  transferLeadership(target = -1): boolean {
    if (this.#state !== "running") return false;
    this.#tick();
    const begun = this.#core.transferLeadership(target);
    this.#schedule();
    return begun;
  }

  /** How long the target of a leadership transfer has to catch up, in ms. It grows while commits are slow. */
  get transferTimeoutMs(): number {
    return this.#core.transferTimeoutMs;
  }

  /**
   * The version of the cluster, which tells what its log may hold. It is 1 until an
   * entry that says so is committed: see `CommandMsg.clusterVersion`.
   */
  get clusterVersion(): number {
    return this.#state === "new" ? firstVersion.version : this.#core.clusterVersion;
  }

  /** The newest version of the cluster that this program knows. */
  get knownVersion(): number {
    return this.#config.knownVersion ?? firstVersion.version;
  }

  /** Another member has shown in a handshake that its program knows the versions up to this one. */
  memberKnows(member: number, version: number): void {
    this.#input((core) => core.memberKnows(member, version));
  }

  /**
   * The leader raises the version of the cluster by itself once all members know a newer one. This method
   * raises it although a member is gone; that member needs a new program before it can come back. Returns
   * null, or a sentence that says why the version can't be raised.
   */
  raiseClusterVersion(): string | null {
    if (this.#state !== "running") return "this node is starting or stopping";
    this.#tick();
    const refusal = this.#core.raiseClusterVersion();
    this.#schedule();
    return refusal;
  }

  /** For small calls of other services of a member; undefined for a C++ node, and for this node. */
  channelTo(member: number): UnaryChannel | undefined {
    return this.#peers.get(member)?.channel;
  }

  /** See `RaftPeer.probe`. Undefined for this node, and for a peer that can't be probed. */
  probe(member: number): Promise<string> | undefined {
    return this.#peers.get(member)?.probe?.(this.#me);
  }

  /** The members as the newest record in the log names them. It may not be committed yet. */
  get members(): Members {
    return this.#core.log.configurations.newest.value.record;
  }

  /** The members as the newest committed record names them; its index is 0 while the log has none. */
  get committedMembers(): Members {
    const { configurations, commitIndex } = this.#core.log;
    return configurations.at(commitIndex).record;
  }

  /**
   * Logs the next members, if this node leads (Raft §6). `next` names no member that is "leaving": a voter that
   * is missing leaves by itself when the others have agreed. Returns the index of the log entry, or a sentence
   * that says why the members can't change now.
   */
  changeMembers(next: Members): number | string {
    if (this.#state !== "running") return "this node is starting or stopping";
    if (this.#config.connect === undefined) return "this node can't connect to new members";
    this.#tick();
    const result = this.#core.changeMembers(next);
    this.#schedule();
    return result;
  }

  status(): RaftStatus {
    const core = this.#core;
    return {
      role: core.role,
      term: core.term,
      leader: core.currentLeader,
      commitIndex: core.log.commitIndex,
      lastLogIndex: core.log.lastIndex,
      firstLogIndex: core.log.firstIndex,
      snapshotIndex: this.#snapshots.newest.index,
      followers: core.followers(),
    };
  }

  /** Whether this follower of `status` has answered within the longest election timeout. */
  answers({ hasAnswered, lastAckAt }: FollowerStatus): boolean {
    const answeredSince = this.#environment.now() - this.#options.maxElectionTimeoutMs;
    return hasAnswered && lastAckAt > answeredSince;
  }

  /** Whether this node has no data yet, and neither votes nor counts for a majority. */
  get isJoining(): boolean {
    return this.#state !== "new" && this.#core.isJoining;
  }

  /** True between `init` and `stop`. */
  get isRunning(): boolean {
    return this.#state === "running";
  }

  /** The leader's id plus 1, or 0 if there is none: the field LeaderHint on the wire. */
  get leaderHint(): number {
    return this.#state === "running" ? this.#core.currentLeader + 1 : 0;
  }

  /**
   * Whether there is a leader, perhaps this node, that has committed an entry of its term as far as this node
   * knows. A new leader may not know yet that its last entries are committed.
   */
  get hasSettledLeader(): boolean {
    if (this.#state !== "running") return false;
    const { currentLeader, log, term } = this.#core;
    return currentLeader !== -1 && log.term(log.commitIndex) === term;
  }

  /** As `hasSettledLeader`, for another node that leads. */
  get followsSettledLeader(): boolean {
    return this.hasSettledLeader && this.#core.role === "follower";
  }

  /** For tests and tools that check this node's state: only to be read. */
  get consensus(): Pick<RaftCore, "term" | "role" | "log"> {
    return this.#core;
  }

  get id(): number {
    return this.#me;
  }

  /** Bytes of the largest command that fits into the log, and into a request to every other node. */
  get maxCommandBytes(): number {
    return this.#maxCommandBytes;
  }

  get term(): number {
    return this.#core.term;
  }

  /** See `RaftCore.admissionNonce`. */
  get admissionNonce(): number | undefined {
    return this.#core.admissionNonce;
  }

  /** Ends timers, calls and transfers, and acknowledges nothing any more. The persister stays open. */
  async stop(): Promise<void> {
    if (this.#state === "stopped") return;
    const wasRunning = this.#state === "running";
    this.#state = "stopped";
    this.#clock.stop();
    this.#reads.fail();
    this.#waitingReplies.clear();
    for (const peer of this.#peers.values()) peer.close();
    if (!wasRunning) return;
    await this.#snapshots.close();
  }

  /**
   * The node `from` has connected to this one, perhaps because it has just started. This node connects to
   * `from` at once: if this node leads, its heartbeats must arrive before `from` begins an election.
   */
  nodeConnected(from: number): void {
    this.#peers.get(from)?.connectNow?.();
  }

  // --- requests of other nodes, which `RaftService` has checked

  appendEntries(request: AppendEntries, done: (reply: AppendEntriesReply) => void): void {
    const token = this.#tokenFor(done as (reply: Reply) => void);
    this.#input((core) => core.appendEntries(request, token));
  }

  requestVote(request: RequestVote, done: (reply: RequestVoteReply) => void): void {
    const token = this.#tokenFor(done as (reply: Reply) => void);
    this.#input((core) => core.requestVote(request, token));
  }

  timeoutNow(request: TimeoutNow, done: (reply: TimeoutNowReply) => void): void {
    const token = this.#tokenFor(done as (reply: Reply) => void);
    this.#input((core) => core.timeoutNow(request, token));
  }

  /** Another node has the log of this cluster: see `Joining`. */
  clusterIsOld(): void {
    const text =
      "the cluster has data, so this node does not begin a new one: it waits for a leader";
    this.#input((core) => core.clusterIsOld() && this.#log.warn({ node: this.#me }, text));
  }

  async installSnapshot(request: InstallSnapshot): Promise<InstallSnapshotReply> {
    const { term, from, clusterVersion } = request;
    this.#input((core) => core.snapshotChunk(term, from, clusterVersion));
    if (this.#state !== "running") return this.#answerChunk(false, 0);
    if (term < this.#core.term) return this.#answerChunk(false, 0);
    // This node has all entries already: the reply to the last chunk was lost, or another leader sent
    // them.
    if (this.#core.log.hasDurably(request.lastIncludedIndex))
      return this.#answerChunk(true, request.totalSize);
    const result = await this.#snapshots.receive(request);
    if (!result.complete) return this.#answerChunk(result.stored, result.nextOffset);
    const meta = snapshotOf(request);
    const stale = term < this.#core.term;
    this.#input((core) => core.snapshotReceived(term, from, meta));
    return this.#answerChunk(!stale, result.nextOffset);
  }

  /** Answers a snapshot that this node can't install. Its sender counts as the leader all the same. */
  refuseSnapshot(term: number, from: number): Promise<InstallSnapshotReply> {
    this.#input((core) => core.snapshotChunk(term, from));
    return this.#answerChunk(false, 0);
  }

  #answerChunk(accepted: boolean, nextOffset: number): Promise<InstallSnapshotReply> {
    return new Promise((resolve) => {
      const token = this.#tokenFor(resolve as (reply: Reply) => void);
      this.#input((core) => core.answerSnapshotChunk(accepted, nextOffset, token));
    });
  }

  // --- one turn of the event loop

  #input(apply: (core: RaftCore) => void): void {
    if (this.#state !== "running") return;
    try {
      this.#tick();
      apply(this.#core);
    } catch (error) {
      this.#fail(error as Error);
    }
    this.#schedule(true);
  }

  #tick(): void {
    this.#clock.tick(this.#core, this.#persister.diskSteps);
  }

  /** `soon`: the input came from another node or the disk, so waiting for other input would gather nothing. */
  #schedule(soon = false): void {
    if (this.#scheduled || this.#state !== "running") return;
    this.#scheduled = true;
    this.#environment.schedule(() => this.#drain(), soon);
  }

  #drain(): void {
    this.#scheduled = false;
    if (this.#state !== "running") return;
    try {
      this.#tick();
      for (let ready = this.#core.ready(); ready !== null; ready = this.#core.ready())
        this.#carryOut(ready);
      this.#feed.pump();
      this.#snapshots.expire();
      this.#clock.arm(this.#core);
    } catch (error) {
      this.#fail(error as Error);
    }
  }

  #carryOut(ready: Ready): void {
    // Requests to a new member need its stub.
    this.#followMembers();
    if (ready.softState !== null) this.#announce(ready.softState);
    if (ready.readsLost) this.#reads.fail();
    this.#deliver(ready);
    for (const transfer of ready.snapshots) this.#transferSnapshot(transfer);
    this.#save(ready);
    this.#feed.committed(ready.commitIndex);
    this.putTimes.committed(ready.commitIndex, this.#clock.nowMs);
    for (const read of ready.reads) this.#reads.confirm(read.round, read.index);
  }

  #followMembers(): void {
    const { log } = this.#core;
    const { record } = log.configurations.newest.value;
    const isCommitted = record.index <= log.commitIndex;
    if (record === this.#toldMembers && isCommitted === this.#toldIsCommitted) return;
    this.#toldMembers = record;
    this.#toldIsCommitted = isCommitted;
    const ids = new Set(record.members.map(({ id }) => id));
    for (const [id, peer] of this.#peers) if (!ids.has(id)) this.#removePeer(id, peer);
    for (const member of record.members) {
      if (member.id === this.#me || this.#peers.has(member.id)) continue;
      if (this.#config.connect === undefined)
        throw new Error(`there is no RaftConfig.connect, which node ${member.id} needs`);
      this.#addPeer(member.id, this.#config.connect(member));
    }
    this.onMembers();
  }

  #addPeer(id: number, peer: RaftPeer): void {
    this.#peers.set(id, peer);
    peer.onDown = () => this.#input((core) => core.peerDown(id));
  }

  #removePeer(id: number, peer: RaftPeer): void {
    this.#peers.delete(id);
    peer.onDown = () => {};
    peer.close();
  }

  #save(ready: Ready): void {
    const { saveId, hardState, entries, snapshot } = ready;
    if (this.#core.isJoining !== this.#isJoining) this.#votingRightChanged();
    if (snapshot !== null) {
      this.#persister.resetLog(snapshot).catch((error: unknown) => this.#fail(error as Error));
      this.#feed.snapshot(snapshot);
    }
    const messages = { requests: ready.requestsAfterPersist, replies: ready.repliesAfterPersist };
    if (saveId !== 0) {
      this.#held.holdForNewSave(messages);
      this.putTimes.sent(saveId, entries.length, this.#core.log.lastIndex, this.#clock.nowMs);
      this.#persister.save({ hardState, entries }, () => this.#persisted(saveId));
    } else if (this.#held.isSaving) this.#held.holdForLastSave(messages);
    else this.#deliver(messages);
  }

  #persisted(saveId: number): void {
    const messages = this.#held.release();
    if (this.#state !== "running" || messages === undefined) return;
    this.#deliver(messages);
    this.#input((core) => core.persisted(saveId));
    this.putTimes.saved(saveId, this.#clock.nowMs, this.#persister.syncTimes.lastMs);
  }

  #deliver({ requests, replies }: Messages): void {
    for (const request of requests) this.#send(request);
    for (const reply of replies) this.#answer(reply);
  }

  #send(out: OutgoingRequest): void {
    const peer = this.#peers.get(out.to);
    if (peer === undefined) return;
    const { to } = out;
    if ("context" in out) {
      const { context } = out;
      const done = (reply: AppendEntriesReply | null): void =>
        this.#input((core) => {
          if (!this.#isCredible(to, reply)) core.appendEntriesFailed(to, context);
          else core.appendEntriesReplied(to, context, reply);
        });
      peer.AppendEntries(out.request, done, context.inflightBytes);
      return;
    }
    const { request } = out;
    if (request.type === "TimeoutNow") {
      peer.TimeoutNow(request, () => {});
      return;
    }
    peer.RequestVote(request, (reply) => {
      if (!this.#isCredible(to, reply)) return;
      this.#input((core) => core.requestVoteReplied(to, request, reply));
    });
  }

  /** Whether a reply came, with a plausible term. */
  #isCredible<R extends { readonly term: number }>(from: number, reply: R | null): reply is R {
    if (reply === null) return false;
    const wrong = checkTerm(reply.term, this.#core.term);
    if (wrong === null) return true;
    this.#log.error({ node: this.#me, peer: from }, `ignored a reply: ${wrong}`);
    return false;
  }

  /** Keeps `done` until the core replies, and returns a number: the core will put it on that reply. */
  #tokenFor(done: (reply: Reply) => void): number {
    this.#replyTokens++;
    this.#waitingReplies.set(this.#replyTokens, done);
    return this.#replyTokens;
  }

  #answer({ replyTo, reply }: OutgoingReply): void {
    const done = this.#waitingReplies.get(replyTo);
    this.#waitingReplies.delete(replyTo);
    done?.(reply);
  }

  #votingRightChanged(): void {
    this.#isJoining = this.#core.isJoining;
    const { term } = this.#core;
    if (!this.#isJoining) this.#log.info({ node: this.#me, term }, "this node votes from now on");
    else {
      const why =
        "this node has a new data directory, or lost entries: it asks all others before it votes";
      this.#log.warn({ node: this.#me, term }, why);
    }
  }

  /** Commands that were accepted before are still replicated and stored, in the reserved space. */
  #spaceChanged(space: DiskSpace): void {
    this.#core.setDiskIsLow(space.isLow);
    const what = { node: this.#me, ...space };
    if (space.isLow) this.#log.warn(what, "the disk is nearly full: no writes, no leadership");
    else this.#log.info(what, "the disk has room again");
    this.#schedule();
  }

  #announce(state: SoftState): void {
    this.#log.info({ node: this.#me, ...state }, `node is ${state.role}`);
    if (state.role !== "leader") this.putTimes.reset();
    this.onSoftState(state);
    this.#followerReads.leaderChanged();
  }

  // --- snapshots

  #transferSnapshot(transfer: SnapshotTransfer): void {
    const { to, term } = transfer;
    const peer = this.#peers.get(to);
    if (peer === undefined) return;
    const isCurrent = (): boolean =>
      this.#state === "running" && this.#core.term === term && this.#core.role === "leader";
    const progressed = (reply: InstallSnapshotReply): void => {
      if (!this.#isCredible(to, reply)) return;
      this.#input((core) => core.snapshotProgressed(to, term, reply.term));
    };
    this.#log.info({ node: this.#me, to }, "sending a snapshot");
    this.#snapshots.send(peer, to, term, this.#me, { isCurrent, progressed }).then(
      ({ meta, installed }) => {
        this.#log.info({ node: this.#me, to, ...meta, installed }, "snapshot transfer ended");
        this.#input((core) => core.snapshotSent(to, term, meta, installed));
      },
      (error: unknown) => this.#fail(error as Error),
    );
  }

  #fail(error: Error): void {
    if (this.#state === "stopped") return;
    this.#log.error({ node: this.#me, err: error }, "the node can't go on");
    void this.stop();
    this.onFailure(error);
  }
}

function refused(term: number, refusal: StartResult["refusal"]): StartResult {
  return { index: -1, term, isLeader: refusal !== null, refusal };
}

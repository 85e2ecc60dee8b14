import { equalBytes } from "../../lib/bytes.js";
import type { RaftEnvironment, Timer } from "../../lib/environment.js";
import { getScheduler, type Job } from "../../lib/scheduler.js";
import { Outcome, type WatchRequest } from "../../proto/keyValue.js";
import type { ClusterVersion } from "../../raft/core/index.js";
import type { Raft } from "../../raft/raft.js";
import type { StreamSource } from "../../rpc/service.js";
import { RpcStatus } from "../../rpc/status.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import type { RequestError } from "../../cluster/requestError.js";
import type { KvOptions } from "../options.js";
import { hasLeader, type LinearizableReads } from "../../cluster/replica/linearizableReads.js";
import { noAccessRecord, type AccessRecord } from "../state/users/accessDocument.js";
import { oldestChange, type VersionedStore } from "../mvcc/versionedStore.js";
import { nativeWatchOptions } from "./events.js";
import { HistoryPin, type PinnedStore } from "./historyPin.js";
import { Scan, type ScannedState } from "./scan.js";
import {
  toEndPosition,
  inSteps,
  Watcher,
  type WatchAccess,
  type WatcherOwner,
  comparePositions,
} from "./watcher.js";

/**
 * A broadcast of at least this many replies delays the next one in its lane by `throttleFactor` times its own duration, up
 * to `maxThrottleMs`, so that replies carry more events. Smaller broadcasts are not throttled, to keep lock handoffs fast.
 */
const minThrottledReplies = 32;
/** A connection that watches more than `maxRanges` ranges moves to the next kind of lane. */
const laneLimits = {
  small: { maxRanges: minThrottledReplies - 1, throttleFactor: 4, maxThrottleMs: 20 },
  medium: { maxRanges: 1024, throttleFactor: 4, maxThrottleMs: 20 },
  private: { maxRanges: Infinity, throttleFactor: 64, maxThrottleMs: 50 },
};
/** Each lane reads every change. If more connections need a private lane, they share these. */
const privateLaneCount = 32;
/** How long a connection keeps its private lane after it last received `minThrottledReplies` in one broadcast. */
const keepPrivateMs = 60_000;
/** Maximum number of lagging watchers that share a scan. */
const maxCatchUpWatchers = 1024;
/** What a watched range costs in addition to its bounds. */
const rangeOverheadBytes = 512;
/** A watcher is reported as stalled once its client has not read pending events for this long. */
export const stalledAfterMs = 5_000;
/** A watcher that has been stalled for this long no longer pins the history. */
export const maxPinnedStallMs = 30_000;
/** How long a new watch waits for a leader and for its start revision. */
const maxBeginMs = 2_000;
/** Watches that require a leader are canceled after this long without one. */
const maxLeaderlessMs = 3_000;
const tickMs = 1_000;
const ticksPerProgress = 5;

const noLeaderText = "the node has lost contact with the leader";
const noWatchesText =
  'watches are not supported in C++-compatible mode (see "npx mprpc-raft docs migrating-from-cpp")';

export interface WatchHubConfig {
  readonly raft: Pick<Raft, "status">;
  readonly environment: RaftEnvironment;
  readonly options: Pick<KvOptions, "maxWatchBytes">;
  readonly reads: Pick<LinearizableReads, "hasCaughtUp" | "whenRecent">;
  readonly state: {
    readonly machine: ScannedState & {
      readonly data: PinnedStore & Pick<VersionedStore, "floor">;
      readonly clusterVersion: ClusterVersion;
      readonly isNative: boolean;
      readonly access: AccessRecord;
    };
    /** See `AppliedState.isLoaded`. */
    readonly isLoaded: boolean;
  };
}

type Authorize = (request: WatchRequest, controller: MprpcController) => RequestError | null;

/**
 * Serves a set of connections. Lanes advance and are throttled independently. Connections share the small or the medium
 * lane, by their number of ranges. One that is too large for these, or would get its lane throttled, moves to a private lane.
 */
class Lane {
  readonly limits: (typeof laneLimits)[keyof typeof laneLimits];
  /** Broadcasts new changes. It indexes all of the lane's watchers, including those that lag. */
  readonly scan = new Scan(toEndPosition(0));
  /** The revision of the last complete broadcast. */
  delivered = 0;
  /** No scan reads past this revision: watches may not yet be authorized for later ones. */
  target = 0;
  /** Whether a broadcast is scheduled or running, and whether another must follow it. */
  isBroadcasting = false;
  isBroadcastDue = false;
  throttledUntilMs = 0;
  /** Lagging watchers whose clients can receive events, by user name. Each queue has a job that catches them up. */
  readonly catchUpQueues = new Map<string, Set<Watcher>>();

  constructor(limits: Lane["limits"]) {
    this.limits = limits;
  }

  /** Prepares the lane for watchers that have the events up to `revision`. A lane without watchers does not advance. */
  startIfEmpty(revision: number): void {
    if (!this.scan.isEmpty) return;
    this.target = this.delivered = revision;
    this.scan.skipTo(toEndPosition(revision));
  }

  /** Delays the next broadcast in proportion to the duration of the last. */
  throttle(startMs: number, endMs: number): void {
    const { throttleFactor, maxThrottleMs } = this.limits;
    this.throttledUntilMs = endMs + Math.min(maxThrottleMs, (endMs - startMs) * throttleFactor);
  }
}

/** The watches of one connection that have started. They share a lane, because a progress request covers them all. */
interface Connection {
  readonly watchers: Set<Watcher>;
  rangeCount: number;
  lane: Lane;
  /** When it last received `minThrottledReplies` in one broadcast. */
  busyAtMs: number;
}

/**
 * Manages all watches on a node. In each `Lane`, one `Scan` broadcasts new changes. Watchers that lag behind it share
 * other scans, which run when their clients are ready.
 *
 *     waiting ──► up to date ──── client backpressure ────► behind ──► COMPACTED, if the needed
 *                   ▲                                         │        revisions are gone
 *                   └────────────── catch-up scan ◄───────────┘
 *
 * Snapshots include the history, so watches continue across a snapshot install.
 */
export class WatchHub implements WatcherOwner {
  /** Total number of events delivered to watchers since startup. */
  eventCount = 0;
  readonly #config: WatchHubConfig;
  readonly #startedMs: number;
  readonly #watchers = new Set<Watcher>();
  /** Watches that can't start yet, with the time at which they began waiting. */
  readonly #waiting = new Map<Watcher, number>();
  /** Watches that have started but are not served by the broadcast. */
  readonly #behind = new Set<Watcher>();
  #bytes = 0;
  readonly #progressRequests = new Map<
    Iterable<StreamSource>,
    { readonly due: number; readonly report: (revision: number) => void }
  >();

  readonly #smallLane = new Lane(laneLimits.small);
  readonly #mediumLane = new Lane(laneLimits.medium);
  readonly #privateLanes = Array.from(
    { length: privateLaneCount },
    () => new Lane(laneLimits.private),
  );
  readonly #lanes = [this.#smallLane, this.#mediumLane, ...this.#privateLanes];
  #lanesShared = 0;
  /** By `Watcher.connectionKey`. */
  readonly #connections = new Map<object, Connection>();
  readonly #pin = new HistoryPin();
  /** At most the oldest revision that a lagging watcher pins. Raised once per tick. */
  #oldestBehind = Infinity;

  /** The users and roles against which the watches were last authorized, and a check that is yet to run. */
  #access = noAccessRecord;
  #recheck: { readonly access: AccessRecord; readonly authorize: Authorize } | null = null;
  #isAwaitingLog = false;
  #cancelTick: Timer | null = null;
  #ticks = 0;
  #leaderSeenMs = 0;
  #isStopped = false;

  constructor(config: WatchHubConfig) {
    this.#config = config;
    this.#startedMs = config.environment.now();
  }

  get watchers(): readonly Watcher[] {
    return [...this.#watchers];
  }

  /** Watchers whose clients have stopped reading, the longest stall first. */
  get stalledWatchers(): readonly Watcher[] {
    return this.watchers
      .filter(({ stalledMs }) => stalledMs >= stalledAfterMs)
      .sort((a, b) => b.stalledMs - a.stalledMs);
  }

  /** Returns the number of revisions by which the watcher's client is behind this node. */
  getLag(watcher: Watcher): number {
    if (!this.#behind.has(watcher) && !watcher.hasBuffered) return 0;
    return Math.max(1, this.#data.revision - watcher.position.revision);
  }

  /**
   * Creates a watch that sends `EncodedReply` messages. The request must be valid and authorized, and is retained.
   * The watch fails with RESOURCE_EXHAUSTED if it exceeds `maxWatchBytes`.
   */
  watch(
    request: WatchRequest,
    controller: MprpcController,
    access: WatchAccess,
    options = nativeWatchOptions,
  ): StreamSource {
    return new Watcher(this, request, controller, access, options);
  }

  /**
   * Calls `report` once all `watches` have sent their events up to the same revision, which is at least the current one,
   * and none beyond it. The collection may change in the meantime. Requests for the same collection are merged.
   */
  requestProgress(watches: Iterable<StreamSource>, report: (revision: number) => void): void {
    this.#progressRequests.set(watches, { due: this.#data.revision, report });
    this.#scheduleBroadcast();
  }

  /** Called after log entries are applied or a snapshot is installed. */
  applied(): void {
    if (this.#watchers.size === 0 && this.#progressRequests.size === 0) return;
    if (this.#pin.isOverLimit(this.#data)) {
      // Give up the lagging watchers first, and then one broadcast after the other if that was not enough.
      const floor = this.#pin.getFloor(this.#data);
      const ahead = this.#delivered.filter((revision) => revision > floor);
      this.#oldestBehind = Infinity;
      this.#pin.moveTo(this.#data, Math.min(this.#data.changesFloor, ...ahead));
    }
    this.#scheduleBroadcast();
  }

  /**
   * Reauthorizes all watches and cancels those that are now denied. After a permission change, no new events are
   * delivered until this is called. Call it before `applied`.
   */
  recheck(access: AccessRecord, authorize: Authorize): void {
    if (this.#watchers.size === 0) this.#access = access;
    this.#recheck = access === this.#access ? null : { access, authorize };
  }

  /** Cancels all watches, so that their clients fail over to other nodes. */
  stop(): void {
    this.#isStopped = true;
    for (const watcher of this.watchers)
      watcher.fail(RpcStatus.UNAVAILABLE, "the node is stopping");
    this.#cancelTick?.();
  }

  get #data(): WatchHubConfig["state"]["machine"]["data"] {
    return this.#config.state.machine.data;
  }

  get #isLoaded(): boolean {
    return this.#config.state.isLoaded;
  }

  /** Whether the latest revision may be delivered. */
  get #isAuthorized(): boolean {
    return this.#isLoaded && this.#config.state.machine.access === this.#access;
  }

  /** `Lane.delivered` of each lane that has watchers. */
  get #delivered(): number[] {
    return this.#lanes.filter(({ scan }) => !scan.isEmpty).map(({ delivered }) => delivered);
  }

  #getLane(watcher: Watcher): Lane {
    return this.#connections.get(watcher.connectionKey)!.lane;
  }

  #canRead(scan: Scan): boolean {
    return this.#isLoaded && scan.position.revision >= this.#pin.getFloor(this.#data);
  }

  #run(job: Job, owner: object, done = (): void => {}): void {
    getScheduler(this.#config.environment).run(job, owner, done, (error) => {
      throw error;
    });
  }

  /** Visits those of `watchers` that are still open. */
  *#forEach(watchers: readonly Watcher[], visit: (watcher: Watcher) => void): Job {
    yield* inSteps(watchers, (watcher) => {
      if (this.#watchers.has(watcher)) visit(watcher);
    });
  }

  // --- watch lifecycle

  started(watcher: Watcher): void {
    if (this.#isStopped) return watcher.fail(RpcStatus.UNAVAILABLE, "the node is stopping");
    const excess = this.#checkLimits(watcher);
    if (excess !== null) return watcher.fail(RpcStatus.RESOURCE_EXHAUSTED, excess);
    const nowMs = this.#config.environment.now();
    if (this.#cancelTick === null) {
      this.#leaderSeenMs = nowMs;
      this.#tickLater();
    }
    this.#watchers.add(watcher);
    this.#waiting.set(watcher, nowMs);
    this.#bytes += getCost(watcher);
    const begin = this.#forEach([watcher], () => this.#begin(watcher));
    this.#run(begin, this.#waiting);
  }

  /** Continues a watcher whose client may be able to receive events. */
  ready(watcher: Watcher): void {
    if (!this.#watchers.has(watcher)) return;
    watcher.flush();
    if (watcher.scan !== null || !this.#behind.has(watcher)) return;
    if (!this.#isLoaded || !watcher.isReady) return;
    if (watcher.position.revision < this.#pin.getFloor(this.#data))
      return watcher.end(Outcome.compacted, oldestChange(this.#data));
    const lane = this.#getLane(watcher);
    const { name } = watcher.user;
    if (lane.catchUpQueues.get(name)?.add(watcher) !== undefined) return;
    const queue = new Set([watcher]);
    lane.catchUpQueues.set(name, queue);
    // Watchers that become ready in the same tick share a scan.
    this.#config.environment.schedule(() => this.#run(this.#catchUpAll(lane, name), queue));
  }

  ended(watcher: Watcher): void {
    if (!this.#watchers.delete(watcher)) return;
    watcher.scan = null;
    this.#waiting.delete(watcher);
    this.#behind.delete(watcher);
    for (const lane of this.#lanes) lane.catchUpQueues.get(watcher.user.name)?.delete(watcher);
    const unindex = (): void => {
      this.#bytes -= getCost(watcher);
      const connection = this.#connections.get(watcher.connectionKey);
      if (connection?.watchers.delete(watcher) !== true) return;
      connection.rangeCount -= watcher.request.ranges.length;
      connection.lane.scan.remove(watcher);
      if (connection.watchers.size === 0) this.#connections.delete(watcher.connectionKey);
      if (this.#connections.size === 0) this.#pin.release();
    };
    this.#run(inSteps([watcher], unindex), this);
  }

  #checkLimits(watcher: Watcher): string | null {
    const { maxWatchBytes } = this.#config.options;
    if (this.#bytes + getCost(watcher) <= maxWatchBytes) return null;
    return `the watches on this node exceed maxWatchBytes (${maxWatchBytes}); cancel watches or raise the setting`;
  }

  /** Starts a waiting watch if the node is ready for it, or fails it if it has waited too long. */
  #begin(watcher: Watcher): void {
    const sinceMs = this.#waiting.get(watcher);
    if (sinceMs === undefined) return;
    const { raft, environment, reads, state } = this.#config;
    const { data, clusterVersion, isNative } = state.machine;
    const { from, history } = watcher.request;
    const { requiresLeader, waitsForStart } = watcher.options;
    const isOverdue = environment.now() - sinceMs >= maxBeginMs;
    const reject = (text: string, status: RpcStatus = RpcStatus.UNAVAILABLE): void => {
      if (isOverdue) watcher.fail(status, text);
    };
    if (requiresLeader && !hasLeader(raft)) return reject(noLeaderText);
    if (!this.#isAuthorized)
      return waitsForStart ? undefined : reject("the node is loading its state");
    // A watch at the current revision should not report the changes that a restarted node replays. But a node that is
    // still without a leader well after its start may never catch up.
    const isCutOff = environment.now() - this.#startedMs >= maxBeginMs && !hasLeader(raft);
    if (from === 0 && !reads.hasCaughtUp && !(waitsForStart && (isOverdue || isCutOff))) {
      this.#awaitLog();
      return reject("the node is catching up");
    }
    if (!isNative) {
      // The cluster version may have been raised by entries that a follower has not received yet.
      if (raft.status().role !== "leader" || history.length > 0)
        return reject("the node is catching up");
      return reject(noWatchesText, RpcStatus.FAILED_PRECONDITION);
    }
    const after = from === 0 ? data.revision : from - 1;
    const isOtherHistory = history.length > 0 && !equalBytes(history, clusterVersion.id);
    const needsPrevious = watcher.request.previous && !watcher.options.omitsCompacted;
    const oldest = needsPrevious ? data.floor + 1 : oldestChange(data);
    if (isOtherHistory || after + 1 < oldest) return watcher.end(Outcome.compacted, oldest);
    if (after <= data.revision || waitsForStart) this.#attach(watcher, after);
    else if (isOverdue) watcher.end(Outcome.futureRevision, data.revision);
  }

  #awaitLog(): void {
    if (this.#isAwaitingLog) return;
    this.#isAwaitingLog = true;
    this.#config.reads.whenRecent(0, () => {
      this.#isAwaitingLog = false;
      if (this.#config.reads.hasCaughtUp) this.applied();
    });
  }

  #attach(watcher: Watcher, after: number): void {
    if (this.#connections.size === 0) {
      this.#oldestBehind = Infinity;
      this.#pin.moveTo(this.#data, this.#data.revision);
    }
    this.#waiting.delete(watcher);
    if (after < this.#data.floor) watcher.withholdPrevious(this.#data.floor);
    this.#addToLane(watcher);
    watcher.begin(after, this.#config.state.machine.clusterVersion.id);
    if (this.#watchers.has(watcher) && !this.#join(watcher)) this.#fallBehind(watcher);
  }

  /** Indexes a new watcher. The medium lane's limit bounds the work of moving a connection. */
  #addToLane(watcher: Watcher): void {
    const { revision } = this.#data;
    const connection = this.#connections.get(watcher.connectionKey) ?? {
      watchers: new Set(),
      rangeCount: 0,
      lane: this.#smallLane,
      busyAtMs: -Infinity,
    };
    this.#connections.set(watcher.connectionKey, connection);
    connection.rangeCount += watcher.request.ranges.length;
    const fits = ({ limits }: Lane): boolean => connection.rangeCount <= limits.maxRanges;
    const lane = [connection.lane, this.#mediumLane].find(fits) ?? this.#pickPrivateLane();
    lane.startIfEmpty(revision);
    lane.scan.add(watcher);
    if (lane.target < revision) this.#scheduleLane(lane);
    // The move may end all other watchers, which would remove the connection.
    connection.watchers.add(watcher);
    if (lane !== connection.lane) this.#moveToLane(connection, lane);
  }

  #pickPrivateLane(): Lane {
    const free = this.#privateLanes.find(({ scan }) => scan.isEmpty);
    return free ?? this.#privateLanes[this.#lanesShared++ % privateLaneCount]!;
  }

  #moveToLane(connection: Connection, lane: Lane): void {
    const { scan, delivered, target, catchUpQueues } = connection.lane;
    connection.lane = lane;
    lane.startIfEmpty(delivered);
    lane.target = Math.max(lane.target, target);
    for (const watcher of connection.watchers) {
      scan.remove(watcher);
      lane.scan.add(watcher);
      if (catchUpQueues.get(watcher.user.name)?.delete(watcher) === true) this.ready(watcher);
      if (watcher.scan !== scan) continue;
      // A broadcast does not advance the position of a watcher for which it has no events.
      if (watcher.position.revision < delivered) watcher.position = toEndPosition(delivered);
      if (!this.#join(watcher)) this.#fallBehind(watcher);
    }
    this.#scheduleLane(lane);
  }

  /** Hands a watcher to the broadcast. Returns false if it has missed events. */
  #join(watcher: Watcher): boolean {
    const { scan } = this.#getLane(watcher);
    if (!scan.isUpToDate(watcher)) return false;
    watcher.scan = scan;
    this.#behind.delete(watcher);
    return true;
  }

  #fallBehind(watcher: Watcher): void {
    if (!this.#watchers.has(watcher)) return;
    watcher.scan = null;
    watcher.dropHeld();
    this.#behind.add(watcher);
    const { revision } = watcher.position;
    if (revision < this.#oldestBehind && revision >= this.#pin.getFloor(this.#data)) {
      this.#oldestBehind = revision;
      this.#movePin();
    }
    this.ready(watcher);
  }

  /** A broadcast's revision is always pinned, because one batch of entries can both write and compact a revision. */
  #movePin(): void {
    if (!this.#isLoaded || this.#connections.size === 0) this.#pin.release();
    else this.#pin.moveTo(this.#data, Math.min(...this.#delivered, this.#oldestBehind));
  }

  // --- broadcasting

  /** The small lane runs even without watchers, because it also starts and reauthorizes the watches of all lanes. */
  #scheduleBroadcast(): void {
    for (const lane of this.#lanes)
      if (lane === this.#smallLane || !lane.scan.isEmpty) this.#scheduleLane(lane);
  }

  #scheduleLane(lane: Lane): void {
    lane.isBroadcastDue = true;
    if (lane.isBroadcasting || this.#isStopped) return;
    lane.isBroadcasting = true;
    const start = (): void =>
      this.#run(this.#broadcastChanges(lane), lane, () => {
        lane.isBroadcasting = false;
        if (lane.isBroadcastDue) this.#scheduleLane(lane);
      });
    const { environment } = this.#config;
    const delayMs = Math.floor(lane.throttledUntilMs - environment.now());
    if (delayMs > 0) environment.setTimer(delayMs, start);
    // Avoid a timer, which would add a millisecond to every lock handoff.
    else environment.schedule(start);
  }

  *#broadcastChanges(lane: Lane): Job {
    lane.isBroadcastDue = false;
    const isSmall = lane === this.#smallLane;
    if (isSmall && this.#recheck !== null) {
      const { access, authorize } = this.#recheck;
      yield* this.#forEach(this.watchers, (watcher) => {
        const rejection = authorize(watcher.request, watcher.controller);
        if (rejection !== null) watcher.fail(rejection.status, rejection.message);
      });
      this.#access = access;
      if (this.#recheck?.access === access) this.#recheck = null;
      this.#scheduleBroadcast();
    }
    if (!this.#isAuthorized) return;
    lane.target = this.#data.revision;
    yield* this.#deliver(lane);
    if (isSmall && this.#waiting.size > 0)
      yield* this.#forEach([...this.#waiting.keys()], (watcher) => this.#begin(watcher));
    const requests = [...this.#progressRequests];
    for (const [watches, { due, report }] of requests) {
      const isSynced = due <= lane.delivered && areSynced(watches as Iterable<Watcher>, lane);
      if (isSynced && this.#progressRequests.get(watches)?.due === due) {
        this.#progressRequests.delete(watches);
        report(lane.delivered);
      }
      yield;
    }
  }

  /** Delivers the changes up to the lane's target to its watchers that are up to date. */
  *#deliver(lane: Lane): Job {
    const { environment, state } = this.#config;
    const { scan } = lane;
    const startMs = environment.now();
    const replyCounts = new Map<object, number>();
    while (scan.position.revision < lane.target) {
      if (!this.#isLoaded) return;
      if (scan.isEmpty || !this.#canRead(scan)) {
        scan.skipTo(toEndPosition(lane.target));
        yield* this.#forEach(scan.isEmpty ? [] : this.watchers, (watcher) => {
          if (watcher.scan === scan && !scan.isUpToDate(watcher)) this.#fallBehind(watcher);
        });
        break;
      }
      yield* scan.advance(state.machine, toEndPosition(lane.target), (watcher, isTaken) => {
        replyCounts.set(watcher.connectionKey, (replyCounts.get(watcher.connectionKey) ?? 0) + 1);
        if (!isTaken) this.#fallBehind(watcher);
      });
      if (scan.position.revision < lane.target) yield;
    }
    lane.delivered = scan.position.revision;
    this.#movePin();
    yield* this.#throttle(lane, replyCounts, startMs, environment.now());
  }

  /**
   * Throttles a lane after a large broadcast. Connections that received many of its replies leave the medium lane instead.
   * @param replyCounts by `Watcher.connectionKey`.
   */
  *#throttle(lane: Lane, replyCounts: Map<object, number>, startMs: number, endMs: number): Job {
    let remaining = 0;
    for (const [key, count] of replyCounts) {
      const connection = count >= minThrottledReplies ? this.#connections.get(key) : undefined;
      if (connection !== undefined) connection.busyAtMs = endMs;
      if (connection?.lane !== this.#mediumLane) {
        remaining += count;
        continue;
      }
      const next = this.#pickPrivateLane();
      next.throttle(startMs, endMs);
      this.#moveToLane(connection, next);
      yield;
    }
    if (remaining >= minThrottledReplies) lane.throttle(startMs, endMs);
  }

  // --- catching up

  *#catchUpAll(lane: Lane, user: string): Job {
    const queue = lane.catchUpQueues.get(user)!;
    while (queue.size > 0) {
      const watchers: Watcher[] = [];
      for (const watcher of queue) {
        queue.delete(watcher);
        if (watchers.push(watcher) === maxCatchUpWatchers) break;
      }
      yield* this.#scanHistory(lane, watchers);
      if (queue.size > 0) yield;
    }
    lane.catchUpQueues.delete(user);
    if (this.#progressRequests.size > 0) this.#scheduleBroadcast();
  }

  /**
   * Reads the history once for many lagging watchers, such as those that resume here after another node has failed. Each
   * receives events from the moment the scan reaches its position, until it is up to date or its client is not ready.
   */
  *#scanHistory(lane: Lane, watchers: Watcher[]): Job {
    watchers.sort((a, b) => comparePositions(a.position, b.position));
    const scan = new Scan(watchers[0]!.position);
    // A fixed goal ends the scan even under constant writes, so that other watchers are not starved.
    const goal = lane.target;
    const isAttached = (watcher: Watcher): boolean => watcher.scan === scan;
    const offered = (watcher: Watcher, isTaken: boolean): void => {
      if (!isTaken) this.#fallBehind(watcher);
      else if (isAttached(watcher)) this.#join(watcher);
      if (!isAttached(watcher)) scan.remove(watcher);
    };
    for (const watcher of watchers) watcher.scan = scan;
    for (let reached = 0; ; yield) {
      if (!watchers.some((watcher, i) => i < reached && isAttached(watcher))) {
        if (reached === watchers.length) return;
        scan.skipTo(watchers[reached]!.position);
      }
      const first = reached;
      for (; reached < watchers.length; reached++)
        if (comparePositions(watchers[reached]!.position, scan.position) > 0) break;
      yield* inSteps(watchers.slice(first, reached), (watcher) => scan.add(watcher));
      if (!this.#canRead(scan)) break;
      const limit = watchers[reached]?.position ?? toEndPosition(lane.target);
      yield* scan.advance(this.#config.state.machine, limit, offered);
      const end = scan.position;
      if (reached < watchers.length || end.revision < goal || end.offset > 0) continue;
      // Advance the watchers that had no events in the last chunk.
      const empty = { start: end, end, events: [], bytes: 0, eventCount: 0 };
      yield* inSteps(watchers, (watcher) => {
        if (isAttached(watcher)) offered(watcher, watcher.take(empty));
      });
      break;
    }
    yield* inSteps(watchers, (watcher) => {
      if (isAttached(watcher)) this.#fallBehind(watcher);
    });
  }

  // --- periodic work

  #tickLater(): void {
    this.#cancelTick = this.#config.environment.setTimer(tickMs, () =>
      this.#run(this.#tick(), this, () => {
        this.#cancelTick = null;
        if (this.#watchers.size > 0) this.#tickLater();
      }),
    );
  }

  *#tick(): Job {
    const nowMs = this.#config.environment.now();
    if (hasLeader(this.#config.raft)) this.#leaderSeenMs = nowMs;
    const isLeaderless = nowMs - this.#leaderSeenMs >= maxLeaderlessMs;
    const isProgressDue = ++this.#ticks % ticksPerProgress === 0;
    yield* this.#forEach(this.watchers, (watcher) => {
      const { options, position } = watcher;
      if (isLeaderless && options.requiresLeader)
        return watcher.fail(RpcStatus.UNAVAILABLE, noLeaderText);
      if (this.#waiting.has(watcher)) return this.#begin(watcher);
      watcher.trackStall(this.#behind.has(watcher), tickMs);
      const lane = this.#getLane(watcher);
      // A client resumes after the reported revision, so report none until the start revision has been reached.
      if (isProgressDue && options.reportsProgress && position.revision <= lane.target)
        watcher.sendProgress(watcher.scan === lane.scan ? lane.delivered : 0);
      // There may be enough memory for a large reply now.
      this.ready(watcher);
    });
    for (const connection of this.#connections.values()) {
      const { lane, rangeCount, busyAtMs } = connection;
      const needsPrivate =
        rangeCount > laneLimits.medium.maxRanges || nowMs - busyAtMs < keepPrivateMs;
      if (needsPrivate || lane.limits !== laneLimits.private) continue;
      this.#moveToLane(connection, this.#mediumLane);
      yield;
    }
    const floor = this.#pin.getFloor(this.#data);
    this.#oldestBehind = Infinity;
    for (const { position, stalledMs } of this.#behind)
      if (position.revision >= floor && stalledMs < maxPinnedStallMs)
        this.#oldestBehind = Math.min(this.#oldestBehind, position.revision);
    this.#movePin();
    if (this.#progressRequests.size > 0) this.#scheduleBroadcast();
  }
}

function areSynced(watchers: Iterable<Watcher>, lane: Lane): boolean {
  for (const { scan, hasBuffered, position } of watchers)
    if (scan !== lane.scan || hasBuffered || position.revision > lane.delivered) return false;
  return true;
}

function getCost({ request: { ranges, read } }: Watcher): number {
  let bytes = 0;
  for (const { key, end } of read ? [...ranges, read] : ranges)
    bytes += rangeOverheadBytes + key.length + end.length;
  return bytes;
}

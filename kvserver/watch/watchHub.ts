import { equalBytes, noBytes } from "../../lib/bytes.js";
import type { RaftEnvironment, Timer } from "../../lib/environment.js";
import { Outcome, type WatchRequest } from "../../proto/keyValue.js";
import type { ClusterVersion } from "../../raft/core/index.js";
import type { Raft } from "../../raft/raft.js";
import type { StreamSource } from "../../rpc/api/service.js";
import { RpcStatus } from "../../rpc/api/status.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import { watchLimits } from "../options.js";
import { noAccessRecord, type AccessRecord } from "../state/accessRecord.js";
import { oldestChange, type VersionedStore } from "../store/versionedStore.js";
import type { RequestRejection } from "../access/users.js";
import { hasLeader, type LinearizableReads } from "../service/linearizableReads.js";
import { CatchUp } from "./catchUp.js";
import { getSubscriptionKey, SharedEvent, type WatchedState } from "./events.js";
import { RangeIndex } from "./rangeIndex.js";
import { Watcher, type EventLimits, type WatcherOwner } from "./watcher.js";
import { WatchGroup } from "./watchGroup.js";

/**
 * Broadcasts to at least this many watchers are throttled: the next one is delayed by `throttleFactor` times the last
 * one's duration, up to `maxThrottleMs`. Smaller broadcasts are not throttled, to keep lock handoffs fast.
 */
const minThrottledWatchers = 32;
const throttleFactor = 4;
const maxThrottleMs = 5;
/** Minimum number of lagging groups for which a shared history scan is used. */
const minCatchUpGroups = 16;
/** A watcher is reported as stalled once its client has not read pending events for this long. */
export const stalledAfterMs = 5_000;
/** Interval between progress notifications on an idle watch. */
const progressMs = 5_000;
/** A node cancels its watches after this long without a leader. */
const maxLeaderlessMs = 3_000;

export interface WatchHubConfig {
  readonly raft: Pick<Raft, "status">;
  readonly environment: RaftEnvironment;
  readonly reads: Pick<LinearizableReads, "hasCaughtUp" | "whenRecent">;
  readonly state: {
    readonly machine: {
      readonly data: Pick<VersionedStore, "revision" | "floor" | "changesFloor" | "changes">;
      readonly leases: WatchedState["leases"];
      readonly clusterVersion: ClusterVersion;
      readonly isNative: boolean;
      readonly access: AccessRecord;
    };
    /** 0 while a snapshot is being installed. */
    readonly lastApplied: number;
  };
}

const tickMs = 1_000;
const ticksPerProgress = progressMs / tickMs;

/**
 * Manages all watches on a node. Each store change is read once for all watchers, and its encoding is shared
 * among them.
 *
 *     waiting ──► up to date ────── client backpressure ──────► behind ──► COMPACTED, if the needed
 *                   ▲   each broadcast delivers new events        │        revisions are compacted
 *                   └──── buffered events, or the history ◄───────┘
 *
 * Snapshots include the history, so watches continue across a snapshot install.
 */
export class WatchHub implements WatcherOwner {
  /** Total number of events broadcast to watchers since startup. */
  eventCount = 0;
  readonly #raft: WatchHubConfig["raft"];
  readonly #environment: RaftEnvironment;
  readonly #state: WatchHubConfig["state"];
  readonly #reads: WatchHubConfig["reads"];
  readonly #groups = new Map<string, WatchGroup<Watcher>>();
  readonly #index = new RangeIndex<WatchGroup<Watcher>>();
  readonly #watchers = new Set<Watcher>();
  /** Watches that can't start yet, with the time at which they began waiting. */
  readonly #waiting = new Map<Watcher, number>();
  /** Lagging watchers that must read from the history. */
  readonly #behind = new Set<Watcher>();
  /** Groups that were created for a watch on a past revision. Cleared when no watcher is lagging. */
  readonly #begunInPast = new Set<WatchGroup<Watcher>>();
  #catchUp: CatchUp<Watcher> | null = null;
  /** All changes up to this revision have been broadcast. */
  #revision = 0;
  /** Whether a broadcast is scheduled for the end of this tick. */
  #isBroadcastScheduled = false;
  #isCatchingUp = false;
  #cancelWork: Timer | null = null;
  /** Earliest time of the next broadcast. Fan-out to many watchers is expensive, so the delay batches events. */
  #throttledUntilMs = 0;
  #cancelTick: Timer | null = null;
  #ticks = 0;
  #leaderSeenMs = 0;
  #stopped = false;
  /** The users and roles against which the watches were last authorized. */
  #access = noAccessRecord;

  constructor({ raft, environment, state, reads }: WatchHubConfig) {
    this.#raft = raft;
    this.#environment = environment;
    this.#state = state;
    this.#reads = reads;
  }

  get watchers(): readonly Watcher[] {
    return this.#all();
  }

  /** Watchers whose clients have stopped reading, the longest stall first. */
  get stalledWatchers(): readonly Watcher[] {
    return this.#all()
      .filter(({ stalledMs }) => stalledMs >= stalledAfterMs)
      .sort((a, b) => b.stalledMs - a.stalledMs);
  }

  /** Number of open watches. */
  get size(): number {
    return this.#watchers.size;
  }

  /** Whether a watch at the current revision can start immediately. A delayed start would miss intervening changes. */
  get canBegin(): boolean {
    return this.#canRead && hasLeader(this.#raft) && this.#reads.hasCaughtUp;
  }

  /** Handles a Watch call. */
  watch(request: WatchRequest, controller: MprpcController, limits: EventLimits): StreamSource {
    return new Watcher(this, request, controller, limits);
  }

  /**
   * Sends a progress notification if the watcher is up to date. A lagging watcher needs none, because its next reply
   * carries a revision.
   * @param source the value returned by `watch`.
   */
  sendProgress(source: StreamSource): void {
    const { group } = source as Watcher;
    if (group === null || !this.#canRead) return;
    this.#broadcast();
    this.#sendProgress(source as Watcher, group);
  }

  /** Called after log entries are applied or a snapshot is installed. */
  applied(): void {
    if (this.#isBroadcastScheduled || (this.#groups.size === 0 && this.#waiting.size === 0)) return;
    const delayMs = Math.floor(this.#throttledUntilMs - this.#environment.now());
    if (delayMs > 0) return this.#workLater(delayMs);
    this.#isBroadcastScheduled = true;
    // Avoid a timer, which would add a millisecond to every lock handoff.
    this.#environment.schedule(() => {
      this.#isBroadcastScheduled = false;
      if (!this.#stopped) this.#work();
    });
  }

  /**
   * Reauthorizes all watches and cancels those that are now denied. After a permission change, no events are delivered
   * until this is called, so call it before `applied`.
   */
  recheck(
    access: AccessRecord,
    authorize: (request: WatchRequest, controller: MprpcController) => RequestRejection | null,
  ): void {
    if (access === this.#access) return;
    this.#access = access;
    for (const watcher of this.#all()) {
      const rejection = authorize(watcher.request, watcher.controller);
      if (rejection !== null) watcher.fail(rejection.status, rejection.text);
    }
  }

  /** Cancels all watches, so that their clients fail over to other nodes. */
  stop(): void {
    this.#stopped = true;
    this.#endAll("the node is stopping");
    this.#cancelWork?.();
    this.#cancelTick?.();
  }

  // --- watch lifecycle

  started(watcher: Watcher): void {
    if (this.#stopped) return watcher.fail(RpcStatus.UNAVAILABLE, "the node is stopping");
    if (this.#cancelTick === null) {
      this.#leaderSeenMs = this.#environment.now();
      this.#tickLater();
    }
    this.#watchers.add(watcher);
    this.#waiting.set(watcher, this.#environment.now());
    this.#begin(watcher);
  }

  ready(watcher: Watcher): void {
    if (watcher.group !== null) this.#serve(watcher, watcher.group);
  }

  ended(watcher: Watcher): void {
    this.#watchers.delete(watcher);
    this.#waiting.delete(watcher);
    this.#behind.delete(watcher);
    const { group } = watcher;
    if (group === null || !group.watchers.delete(watcher) || group.watchers.size > 0) return;
    this.#groups.delete(group.name);
    this.#begunInPast.delete(group);
    for (const range of group.subscription.ranges) this.#index.remove(range, group);
  }

  /** Starts a pending watch if the node is ready for it. */
  #begin(watcher: Watcher): void {
    if (!this.#canRead || !hasLeader(this.#raft)) return;
    const { data, clusterVersion, isNative } = this.#state.machine;
    const { from, history } = watcher.request;
    if (from === 0 && !this.#reads.hasCaughtUp) return this.#awaitLog();
    const isOtherHistory = history.length > 0 && !equalBytes(history, clusterVersion.id);
    if (!isNative || (from > data.revision + 1 && !isOtherHistory)) return;
    this.#waiting.delete(watcher);
    this.#broadcast();
    const reached = from === 0 ? this.#revision : from - 1;
    const oldest = oldestChange(data);
    if (isOtherHistory || reached + 1 < oldest) return watcher.end(Outcome.compacted, oldest);
    const group = this.#groupFor(watcher.request);
    if (group.watchers.size === 0 && reached < this.#revision) this.#begunInPast.add(group);
    group.watchers.add(watcher);
    watcher.begin(group, reached, clusterVersion.id);
    this.#serve(watcher, group);
  }

  /** Defers watches at the current revision until log replay is complete, so that they don't report old changes. */
  #awaitLog(): void {
    if (this.#isCatchingUp) return;
    this.#isCatchingUp = true;
    this.#reads.whenRecent(0, () => {
      this.#isCatchingUp = false;
      if (this.#reads.hasCaughtUp) this.applied();
    });
  }

  #groupFor({ ranges, previous }: WatchRequest): WatchGroup<Watcher> {
    const subscription = { ranges, previous };
    const name = getSubscriptionKey(subscription);
    let group = this.#groups.get(name);
    if (group === undefined) {
      group = new WatchGroup(name, subscription, this.#revision);
      this.#groups.set(name, group);
      for (const range of ranges) this.#index.add(range, group);
    }
    return group;
  }

  #all(): Watcher[] {
    return [...this.#watchers];
  }

  #endAll(why: string): void {
    for (const watcher of this.#all()) watcher.fail(RpcStatus.UNAVAILABLE, why);
  }

  // --- events

  #workLater(ms = 0): void {
    this.#cancelWork ??= this.#environment.setTimer(ms, () => {
      this.#cancelWork = null;
      this.#work();
    });
  }

  #work(): void {
    if (!this.#canRead) return;
    const startedMs = this.#environment.now();
    const watcherCount = this.#broadcast();
    if (watcherCount >= minThrottledWatchers) {
      const endedMs = this.#environment.now();
      this.#throttledUntilMs =
        endedMs + Math.min(maxThrottleMs, (endedMs - startedMs) * throttleFactor);
    }
    for (const watcher of this.#waiting.keys()) this.#begin(watcher);
    this.#readHistory();
    if (this.#behind.size > 0) this.#workLater();
  }

  /**
   * False while a snapshot is being installed or a permission change awaits `recheck`. Delivery resumes on `applied`.
   */
  get #canRead(): boolean {
    return this.#state.lastApplied > 0 && this.#state.machine.access === this.#access;
  }

  /** Broadcasts new changes to the matching watchers, and returns the number of those watchers. */
  #broadcast(): number {
    const { data } = this.#state.machine;
    const before = this.#revision;
    if (data.revision === before) return 0;
    this.#revision = data.revision;
    if (this.#groups.size === 0) return 0;
    let watcherCount = 0;
    for (const group of this.#groupsChanged(before)) {
      for (const watcher of group.watchers) this.#serve(watcher, group);
      watcherCount += group.watchers.size;
      group.dropSentBatches();
    }
    return watcherCount;
  }

  #groupsChanged(before: number): Iterable<WatchGroup<Watcher>> {
    const { data } = this.#state.machine;
    if (before < data.changesFloor) {
      for (const group of this.#groups.values()) group.skipTo(this.#revision);
      return this.#groups.values();
    }
    const groups: WatchGroup<Watcher>[] = [];
    let event: SharedEvent;
    const collect = (group: WatchGroup<Watcher>): void => {
      if (group.collect(event)) groups.push(group);
      this.eventCount += group.watchers.size;
    };
    const { leases } = this.#state.machine;
    const changes = data.changes(before);
    for (let change = changes.next(); change !== null; change = changes.next()) {
      if (change === undefined) continue;
      event = new SharedEvent(change, leases);
      this.#index.find(change.now.key, collect);
    }
    for (const group of groups) group.closeBatch(before);
    return groups;
  }

  /** Sends a watcher its pending events, subject to backpressure. */
  #serve(watcher: Watcher, group: WatchGroup<Watcher>): void {
    if (group.isUpToDate(watcher.reached) || !watcher.isReady) return;
    const reply = group.recent(watcher.reached, this.#revision);
    if (reply !== null) return watcher.send(reply);
    this.#behind.add(watcher);
    this.#workLater();
  }

  /** Reads one batch of history for lagging watchers. */
  #readHistory(): void {
    if (!this.#readTogether()) return;
    let changeCount = 0;
    for (const watcher of this.#behind) {
      if (changeCount > watchLimits.changesPerTick) return;
      this.#behind.delete(watcher);
      changeCount += this.#readSlice(watcher, watcher.group!);
    }
    this.#begunInPast.clear();
  }

  /** Advances the shared history scan. Returns true when it is complete. */
  #readTogether(): boolean {
    const { machine } = this.#state;
    if (this.#catchUp === null && this.#begunInPast.size >= minCatchUpGroups) {
      this.#catchUp = new CatchUp(this.#begunInPast, machine, this.#revision);
      this.#begunInPast.clear();
    }
    if (this.#catchUp?.read(machine, this.#index) === false) return false;
    this.#catchUp = null;
    return true;
  }

  /** Sends a lagging watcher its next events. Returns the number of changes scanned. */
  #readSlice(watcher: Watcher, group: WatchGroup<Watcher>): number {
    if (group.isUpToDate(watcher.reached) || !watcher.isReady) return 0;
    const recent = group.recent(watcher.reached, this.#revision);
    if (recent !== null) {
      watcher.send(recent);
      return 1;
    }
    const { data } = this.#state.machine;
    const isCompacted = watcher.reached < data.changesFloor;
    const slice = isCompacted
      ? null
      : group.read(this.#state.machine, watcher.reached, this.#revision);
    if (slice === null) {
      watcher.end(Outcome.compacted, isCompacted ? data.changesFloor + 1 : this.#revision + 1);
      return 0;
    }
    const { revision, events, changeCount } = slice;
    if (events.length === 0) watcher.reached = revision;
    else watcher.send({ outcome: Outcome.ok, revision, events: [events], history: noBytes });
    this.#serve(watcher, group);
    return changeCount;
  }

  // --- periodic work

  #tickLater(): void {
    this.#cancelTick = this.#environment.setTimer(tickMs, () => this.#tick());
  }

  #tick(): void {
    this.#cancelTick = null;
    this.#ticks++;
    const nowMs = this.#environment.now();
    if (hasLeader(this.#raft)) this.#leaderSeenMs = nowMs;
    else if (nowMs - this.#leaderSeenMs >= maxLeaderlessMs)
      this.#endAll("the node has lost contact with the leader");
    for (const [watcher, sinceMs] of this.#waiting)
      if (nowMs - sinceMs >= watchLimits.maxBeginMs) this.#reject(watcher);
      else this.#begin(watcher);
    // Resume rate-limited watchers whose byte budget has refilled.
    for (const group of this.#groups.values())
      for (const watcher of group.watchers) this.#serve(watcher, group);
    for (const watcher of this.#watchers) watcher.trackStall(tickMs);
    if (this.#ticks % ticksPerProgress === 0) this.#sendAllProgress();
    if (this.#groups.size > 0 || this.#waiting.size > 0) this.#tickLater();
  }

  /** Fails a watch that could not start in time, with the reason. */
  #reject(watcher: Watcher): void {
    const { data, isNative } = this.#state.machine;
    if (!this.canBegin)
      watcher.fail(RpcStatus.UNAVAILABLE, "the node has no leader, or is loading its state");
    else if (isNative) watcher.end(Outcome.futureRevision, data.revision);
    else if (this.#raft.status().role === "leader" && watcher.request.history.length === 0)
      watcher.fail(RpcStatus.FAILED_PRECONDITION, noWatchesText);
    // The cluster version may have been raised by entries that this node has not received yet.
    else watcher.fail(RpcStatus.UNAVAILABLE, "the node is catching up");
  }

  #sendProgress(watcher: Watcher, group: WatchGroup<Watcher>): void {
    if (group.isUpToDate(watcher.reached)) watcher.reached = this.#revision;
    watcher.sendProgress();
  }

  #sendAllProgress(): void {
    for (const group of this.#groups.values()) {
      for (const watcher of group.watchers) this.#sendProgress(watcher, group);
      // Drop the batches, which a stalled watcher could otherwise pin in memory indefinitely.
      group.dropBatches();
    }
  }
}

const noWatchesText =
  "watches are not supported in C++-compatible mode (see docs/guides/migrating-from-cpp.md)";

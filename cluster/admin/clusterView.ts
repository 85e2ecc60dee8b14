import type { Logger } from "../../lib/logger.js";
import { clearTimeout, performance, setTimeout, sleep } from "../../lib/timers.js";
import { type LoadStatus, type NodeStatus, withDefaults } from "../../proto/nodeStatus.js";
import type { StatusDetail } from "../accessPolicy.js";
import type { LoadMeter } from "../status/loadMeter.js";
import { redactStatus } from "../status/maintenanceService.js";
import type { Finding, Latency, Point, Stage, StageName } from "./apiTypes.js";
import { pollUntilConfirmed } from "./diagnosis/confirmation.js";
import { diagnose, type Verdict } from "./diagnosis/diagnosis.js";
import { FindingLog } from "./findingLog.js";
import {
  findLeader,
  observe,
  withCurrentLeader,
  type Observation,
  type ObserverConfig,
} from "./observer.js";
import { Timeline } from "./timeline.js";
import { Trends } from "./trends.js";

export interface ClusterViewConfig {
  readonly replica: ObserverConfig;
  readonly meter: LoadMeter;
  readonly clusterName: string;
  /** Without an admin port, only the log and the metrics use the view, so it polls rarely and keeps no history. */
  readonly isServed: boolean;
  readonly log: Logger;
}

const periodMs = 5_000;
/** Polling interval while the admin UI is open or a finding is critical. */
const livePeriodMs = 1_000;
/** How long the admin UI counts as open after its last request. */
const keepLiveMs = 3_000;
/** How often an open admin UI learns of a new leader while a poll waits for a silent node. */
const leaderCheckMs = 250;
/** Polling interval without an admin port. */
const idlePeriodMs = 30_000;
const maxPoints = (15 * 60_000) / periodMs;
const stageNames: readonly StageName[] = ["queue", "disk", "network", "apply"];
const zeroLatency: Latency = { p50Ms: 0, p99Ms: 0 };
/** Its timers don't keep the process alive. */
const background = {
  now: (): number => performance.now(),
  setTimer(ms: number, task: () => void): () => void {
    const timer = setTimeout(task, ms).unref();
    return () => clearTimeout(timer);
  },
};

/** This node's view of the cluster, refreshed by polling all nodes. */
export class ClusterView {
  readonly config: ClusterViewConfig;
  readonly timeline = new Timeline();
  readonly trends = new Trends();
  /** Samples of the last 15 minutes, oldest first. */
  readonly points: Point[] = [];
  /** The last `NodeLoad.adminUrl` of each member. A node that is cut off needs those of its peers most. */
  readonly adminUrls = new Map<number, string>();
  readonly #listeners = new Set<() => void>();
  readonly #findingLog: FindingLog;
  #latest: Observation = { atMs: 0, nodes: [] };
  /** Those of the last poll. */
  #findings: readonly Finding[] = [];
  #measuredMs = 0;
  #timer: NodeJS.Timeout | undefined;
  #polling: Promise<Verdict | undefined> | undefined;
  #polledMs = -Infinity;
  #liveUntilMs = -Infinity;
  #idleTicks = 0;
  #isStopped = false;
  #isRemoved = false;

  constructor(config: ClusterViewConfig) {
    this.config = config;
    this.#findingLog = new FindingLog(config.log);
    void this.#tick();
  }

  /** Returns the last poll, as a client with this level of detail would have seen it. */
  getLatest(detail: StatusDetail): Observation {
    const nodes = this.#latest.nodes.map((node) => ({
      ...node,
      status: node.status && withDefaults(redactStatus(node.status as never, detail)),
    }));
    return { ...this.#latest, nodes };
  }

  verdict(detail: StatusDetail): Verdict {
    const { nodes, atMs } = this.getLatest(detail);
    return diagnose(nodes, atMs);
  }

  /** Calls `listener` after each poll. Returns a function that unsubscribes. */
  subscribe(listener: () => void): () => void {
    if (!this.isWatched && !this.#polling) this.#scheduleTick(0);
    this.#listeners.add(listener);
    return () => void this.#listeners.delete(listener);
  }

  /**
   * Polls as often as for a subscriber during the next few seconds. If nobody was watching, the last poll may be seconds old, so
   * it waits for the next one, but only briefly, because a peer may be silent.
   */
  async keepLive(): Promise<void> {
    const wasWatched = this.isWatched;
    const polled = new AbortController();
    const unsubscribe = this.subscribe(() => polled.abort());
    this.#liveUntilMs = performance.now() + keepLiveMs;
    if (!wasWatched) await sleep(livePeriodMs, polled.signal, { ref: false });
    unsubscribe();
  }

  /** Discards the last poll, and all later ones. The peers reject a removed node, which would look like a lost quorum. */
  markRemoved(): void {
    this.#isRemoved = true;
    this.#latest = { atMs: 0, nodes: [] };
    for (const listener of this.#listeners) listener();
  }

  get isRemoved(): boolean {
    return this.#isRemoved;
  }

  stop(): void {
    this.#isStopped = true;
    clearTimeout(this.#timer);
    this.#listeners.clear();
  }

  /** Polls now, unless the last poll is recent. Takes a few seconds if a peer is silent, and never rejects. */
  async refresh(): Promise<void> {
    const maxAgeMs = this.config.isServed ? idlePeriodMs : livePeriodMs;
    if (performance.now() - this.#polledMs > maxAgeMs) await this.#poll();
  }

  /** Whether an admin UI or an event stream is open. */
  get isWatched(): boolean {
    if (this.#isStopped) return false;
    return this.#listeners.size > 0 || performance.now() < this.#liveUntilMs;
  }

  #scheduleTick(ms: number): void {
    clearTimeout(this.#timer);
    if (!this.#isStopped) this.#timer = setTimeout(() => void this.#tick(), ms).unref();
  }

  async #tick(): Promise<void> {
    const startedMs = performance.now();
    const isPeriodOver = startedMs - this.#measuredMs >= periodMs - livePeriodMs / 2;
    if (isPeriodOver) {
      this.#measuredMs = startedMs;
      this.config.meter.advance();
    }
    if (!this.config.isServed) {
      if (++this.#idleTicks % (idlePeriodMs / periodMs) === 0) await this.#poll();
      return this.#scheduleTick(periodMs);
    }
    const polling = this.#poll();
    this.#followElection(polling);
    const verdict = await polling;
    if (verdict === undefined) return;
    this.timeline.compare(this.#latest, this.config.replica.raft.committedMembers, verdict);
    this.trends.record(this.#latest);
    if (isPeriodOver) this.#addPoint();
    for (const listener of this.#listeners) listener();
    const isUrgent = this.isWatched || verdict.severity === "critical";
    this.#scheduleTick(isUrgent ? livePeriodMs : periodMs);
  }

  /** Tells the listeners of a new leader, for as long as `polling` is in progress. */
  #followElection(polling: Promise<unknown>): void {
    const check = async (): Promise<void> => {
      if (this.#polling !== polling || !this.isWatched) return;
      const current = await withCurrentLeader(this.config.replica, this.#latest);
      if (this.#polling !== polling || this.#isRemoved) return;
      this.#followElection(polling);
      if (current === this.#latest) return;
      this.#latest = current;
      for (const listener of this.#listeners) listener();
    };
    if (this.isWatched) setTimeout(() => void check(), leaderCheckMs).unref();
  }

  /** Concurrent calls share one poll. Resolves to undefined if the node has stopped or was removed, which makes its peers look silent. */
  #poll(): Promise<Verdict | undefined> {
    const pollOnce = async (): Promise<Observation & Pick<Verdict, "findings">> => {
      if (this.#isStopped) return { ...this.#latest, findings: [] };
      const observation = await observe(this.config.replica);
      return { ...observation, findings: diagnose(observation.nodes, observation.atMs).findings };
    };
    return (this.#polling ??= pollUntilConfirmed(background, pollOnce, this.#findings).then(
      ({ findings, ...latest }) => {
        this.#findings = findings;
        this.#polling = undefined;
        if (this.#isStopped || this.#isRemoved) return undefined;
        this.#latest = latest;
        for (const { id, status } of latest.nodes)
          if (status?.load) this.adminUrls.set(id, status.load.adminUrl);
        this.#polledMs = performance.now();
        const verdict = this.verdict("full");
        this.#findingLog.record(verdict.findings, this.#polledMs);
        return verdict;
      },
    ));
  }

  #addPoint(): void {
    const { atMs, nodes } = this.#latest;
    const load = findLeader(nodes)?.status?.load ?? null;
    this.points.push({
      atMs,
      put: getLatency(load, "total"),
      stages: getStages(load),
      writesPerS: load?.writesPerS ?? null,
      readsPerS: sumReadsPerS(nodes),
    });
    if (this.points.length > maxPoints) this.points.shift();
  }
}

export function getStages(load: LoadStatus | null): Stage[] {
  return stageNames.map((name) => ({ name, ...getLatency(load, name) }));
}

export function getLatency(load: LoadStatus | null, stage: StageName | "total"): Latency {
  const found = load?.stages.find(({ name }) => name === stage);
  return found === undefined ? zeroLatency : { p50Ms: found.p50Ms, p99Ms: found.p99Ms };
}

export function sumReadsPerS(nodes: readonly NodeStatus[]): number {
  return nodes.reduce((sum, { status }) => sum + (status?.load?.readsPerS ?? 0), 0);
}

import { redactedClients, type LoadStatus, type NodeStatus } from "../../proto/status.js";
import type { Latency, Point, Stage, StageName } from "./api/types.js";
import { diagnose, type Verdict } from "./diagnosis.js";
import type { LoadMeter } from "./loadMeter.js";
import { leaderOf, observe, type Observation, type ObserverConfig } from "./observer.js";
import { Timeline } from "./timeline.js";
import { Trends } from "./trends.js";

export interface ClusterViewConfig extends ObserverConfig {
  readonly meter: LoadMeter;
}

const periodMs = 5_000;
/** Polling interval while the admin UI is open or a finding is critical. */
const livePeriodMs = 1_000;
const maxPoints = (15 * 60_000) / periodMs;
const stageNames: readonly StageName[] = ["queue", "disk", "network", "apply"];
const noTime: Latency = { p50Ms: 0, p99Ms: 0 };

/** This node's view of the cluster, refreshed by polling all nodes every few seconds. */
export class ClusterView {
  readonly config: ClusterViewConfig;
  readonly timeline = new Timeline();
  readonly trends = new Trends();
  /** Samples of the last 15 minutes, oldest first. */
  readonly points: Point[] = [];
  readonly #listeners = new Set<() => void>();
  #latest: Observation = { atMs: 0, nodes: [] };
  #measuredMs = 0;
  #timer: NodeJS.Timeout | undefined;
  #isLooking = false;
  #isStopped = false;

  constructor(config: ClusterViewConfig) {
    this.config = config;
    void this.#look();
  }

  get latest(): Observation {
    return this.#latest;
  }

  /** @param seesClients whether the findings may identify clients. */
  verdict(seesClients: boolean): Verdict {
    const { nodes, atMs } = this.#latest;
    return diagnose(seesClients ? nodes : nodes.map(withoutClients), atMs);
  }

  /** Calls `listener` after each poll. Returns a function that unsubscribes. */
  follow(listener: () => void): () => void {
    this.#listeners.add(listener);
    if (this.#listeners.size === 1 && !this.#isLooking) this.#lookSoon(0);
    return () => void this.#listeners.delete(listener);
  }

  stop(): void {
    this.#isStopped = true;
    clearTimeout(this.#timer);
    this.#listeners.clear();
  }

  #lookSoon(ms: number): void {
    clearTimeout(this.#timer);
    if (!this.#isStopped) this.#timer = setTimeout(() => void this.#look(), ms).unref();
  }

  async #look(): Promise<void> {
    this.#isLooking = true;
    const startedMs = performance.now();
    const isPeriodOver = startedMs - this.#measuredMs >= periodMs - livePeriodMs / 2;
    if (isPeriodOver) {
      this.#measuredMs = startedMs;
      this.config.meter.advance();
    }
    const latest = await observe(this.config);
    this.#isLooking = false;
    if (this.#isStopped) return;
    this.#latest = latest;
    const verdict = this.verdict(false);
    this.timeline.compare(latest, this.config.raft.committedMembers, verdict);
    this.trends.observed(latest);
    if (isPeriodOver) this.#addPoint();
    for (const listener of this.#listeners) listener();
    const isUrgent = this.#listeners.size > 0 || verdict.severity === "critical";
    this.#lookSoon(isUrgent ? livePeriodMs : periodMs);
  }

  #addPoint(): void {
    const { atMs, nodes } = this.#latest;
    const load = leaderOf(nodes)?.status?.Load ?? null;
    this.points.push({
      atMs,
      put: latencyOf(load, "total"),
      stages: stagesOf(load),
      writesPerS: load?.WritesPerS ?? -1,
      readsPerS: sumOf(nodes, "ReadsPerS"),
      syncP99Ms: load?.SyncP99Ms ?? 0,
    });
    if (this.points.length > maxPoints) this.points.shift();
  }
}

export function stagesOf(load: LoadStatus | null): Stage[] {
  return stageNames.map((name) => ({ name, ...latencyOf(load, name) }));
}

export function latencyOf(load: LoadStatus | null, stage: StageName | "total"): Latency {
  const found = load?.Stages.find(({ Name }) => Name === stage);
  return found === undefined ? noTime : { p50Ms: found.P50Ms, p99Ms: found.P99Ms };
}

export function sumOf(
  nodes: readonly NodeStatus[],
  rate: "ReadsPerS" | "WatchEventsPerS" | "Watchers",
): number {
  return nodes.reduce((sum, { status }) => sum + (status?.Load?.[rate] ?? 0), 0);
}

function withoutClients(node: NodeStatus): NodeStatus {
  const { status } = node;
  if (!status?.Load) return node;
  return { ...node, status: { ...status, Load: { ...status.Load, ...redactedClients } } };
}

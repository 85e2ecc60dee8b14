/**
 * JSON responses of the admin API, used by the admin UI and other clients. Timestamps are milliseconds since the Unix
 * epoch. A number is null if unknown, and a latency is 0 if nothing was measured.
 *
 * | path            | response                                    |
 * | --------------- | ------------------------------------------- |
 * | `/api/overview` | `Overview`                                  |
 * | `/api/series`   | `Series`                                    |
 * | `/api/timeline` | `TimelineResponse`                          |
 * | `/api/forecast` | `Forecasts`                                 |
 * | `/api/events`   | server-sent events, each with an `Overview` |
 *
 * The series, the timeline and the forecasts require the full status: see `StatusDetail`. A failed request returns an
 * HTTP status of 400 or higher and a line of text. The key-value store adds the paths in kvserver/api/admin/storeApiTypes.ts.
 */

import type { FindingId } from "../../lib/findings.js";

export type Severity = "ok" | "notice" | "warning" | "critical";

/** A diagnosed problem, with its cause and remedy. The `id` is stable: alerts and docs refer to it. */
export interface Finding {
  id: FindingId;
  severity: Severity;
  /** The affected node; absent for cluster-wide findings. */
  node?: number;
  what: string;
  why: string;
  remedy: string;
}

export type StageName = "queue" | "disk" | "network" | "apply";

export interface Latency {
  p50Ms: number;
  p99Ms: number;
}

/** Latency of one stage of the write path over the last 10 s, measured on the leader. */
export interface Stage extends Latency {
  name: StageName;
}

export interface Link {
  to: number;
  /** The connection error; empty if the link works. */
  problem: string;
}

export interface NodeView {
  id: number;
  addresses: string[];
  /** Where the node's admin UI listened when it last responded. Null if that is unknown, or if the port is closed. */
  adminUrl: string | null;
  role: "leader" | "follower" | "learner" | "leaving";
  isSelf: boolean;
  /** Whether the node has responded to the leader within the last election timeout. */
  reachable: boolean;
  /** The results of this node's probes of its peers. A link that is not listed is in an unknown state. */
  links: Link[];
  lagEntries: number | null;
  /** Empty until the node has reported its status. The numeric fields below are null until then. */
  version: string;
  /** Committed entries that the node's state machine has not applied yet. */
  unappliedEntries: number | null;
  startedMs: number | null;
  syncP99Ms: number | null;
  diskFreeBytes: number | null;
  /** The memory use of the whole process, which includes the application if the node is embedded. */
  memoryBytes: number | null;
}

/** A size or a count, with its limit if it has one. */
export interface Figure {
  name: string;
  value: number | null;
  max?: number | null;
  isBytes?: boolean;
}

export interface Overview {
  nowMs: number;
  /** ID of the node that served this response. */
  node: number;
  /** ID of that node's cluster; empty until it belongs to one. */
  clusterId: string;
  /** That node's `clusterName` setting; empty if it is not set. */
  clusterName: string;
  /** The name of the custom state machine, or null for the key-value store. */
  stateMachine: string | null;
  isEmbedded: boolean;
  /** True if the data needs a login link, and the request had no valid token. */
  needsLink?: boolean;
  /** True if the node accepts the request's login, or needs none. False while it loads its users. */
  isAdmitted?: boolean;
  /**
   * Why the serving node's copy of the data may be out of date, if it may. A node that is `connecting` has not finished
   * its first poll. Like one that was `removed`, it knows nothing about the health of the cluster or of any node.
   */
  staleCause: "connecting" | "removed" | "noLeader" | "loading" | "behind" | null;
  /** Null if no leader is known to have a quorum. */
  leader: number | null;
  term: number;
  /** True if the user may see only the brief status. Sizes, counts and latencies are then unknown. */
  isBrief: boolean;
  verdict: Severity;
  /** One-line health summary, such as "Healthy. Tolerates 1 node failure." */
  sentence: string;
  /** Number of additional voter failures that the cluster can tolerate. */
  faultTolerance: number;
  findings: Finding[];
  nodes: NodeView[];
  rates: { readsPerS: number | null; writesPerS: number | null };
  stages: Stage[];
  put: Latency;
  /** Empty if `isBrief`. */
  usage: Figure[];
}

export interface Point {
  atMs: number;
  put: Latency;
  stages: Stage[];
  writesPerS: number | null;
  readsPerS: number | null;
}

/** The last 15 minutes at 5 s resolution, oldest first. */
export interface Series {
  points: Point[];
}

export interface TimelineEvent {
  atMs: number;
  kind: "election" | "members" | "backup" | "start" | "finding";
  text: string;
  /** Present if this event has replaced earlier ones: how often it has occurred, and when it first did. */
  history?: { count: number; firstMs: number };
}

/** Cluster events, newest first. */
export interface TimelineResponse {
  events: TimelineEvent[];
}

/** A predicted certificate expiry or capacity exhaustion. */
export interface Forecast {
  what: string;
  /** Null if beyond the forecast horizon; the current time if the event has already occurred. */
  atMs: number | null;
  why: string;
  remedy: string;
}

/** Forecasts, soonest first. */
export interface Forecasts {
  forecasts: Forecast[];
}

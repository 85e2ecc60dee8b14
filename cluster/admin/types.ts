/**
 * JSON responses of the admin API, used by the admin UI and other clients. Keys and values are strings with
 * non-printable bytes escaped. Keys that serve as request parameters are also provided in base64url.
 * Timestamps are milliseconds since the Unix epoch. A number is -1 if unknown,
 * and a latency is 0 if nothing was measured.
 *
 * | path                              | response                                    |
 * | --------------------------------- | ------------------------------------------- |
 * | `/api/overview`                   | `Overview`                                  |
 * | `/api/series`                     | `Series`                                    |
 * | `/api/keys?prefix=P&after=K`      | `KeyPage`; P and K in base64url, or omitted |
 * | `/api/key?key=K`                  | `KeyView`, or status 404                    |
 * | `/api/leases`                     | `LeaseList`                                 |
 * | `/api/timeline`                   | `TimelineResponse`                          |
 * | `/api/forecast`                   | `Forecasts`                                 |
 * | `/api/events`                     | server-sent events, each with an `Overview` |
 *
 * The series, the timeline and the forecasts require read permission for all keys.
 * A failed request returns an HTTP status of 400 or higher and an `ApiError`.
 */

export type Severity = "ok" | "notice" | "warning" | "critical";

/** A diagnosed problem, with its cause and remedy. The `id` is stable: alerts and docs refer to it. */
export interface Finding {
  id: string;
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

export interface NodeView {
  id: number;
  addresses: string[];
  role: "leader" | "follower" | "learner" | "leaving";
  isSelf: boolean;
  /** Whether the node has responded to the leader within the last election timeout. */
  reachable: boolean;
  lagEntries: number;
  /** Empty until the node has reported its status. The numeric fields below are -1 until then. */
  version: string;
  startedMs: number;
  syncP99Ms: number;
  diskFreeBytes: number;
  memoryBytes: number;
}

export interface Overview {
  nowMs: number;
  /** ID of the node that served this response. */
  node: number;
  /** ID of that node's cluster; empty until it belongs to one. */
  clusterId: string;
  leader: number | null;
  term: number;
  /** True if the user may not read all keys. Sizes, counts and latencies are then unknown. */
  isBrief: boolean;
  verdict: Severity;
  /** One-line health summary, such as "Healthy. Tolerates 1 node failure." */
  sentence: string;
  /** Number of additional voter failures that the cluster can tolerate. */
  faultTolerance: number;
  findings: Finding[];
  nodes: NodeView[];
  rates: { readsPerS: number; writesPerS: number; watchEventsPerS: number };
  stages: Stage[];
  put: Latency;
  store: {
    revision: number;
    keys: number;
    dataBytes: number;
    maxDataBytes: number;
    historyBytes: number;
    leases: number;
    watchers: number;
    sessions: number;
    connections: number;
    maxConnections: number;
  };
}

export interface Point {
  atMs: number;
  put: Latency;
  stages: Stage[];
  writesPerS: number;
  readsPerS: number;
  syncP99Ms: number;
}

/** The last 15 minutes at 5 s resolution, oldest first. */
export interface Series {
  points: Point[];
}

export type KeyEntry =
  /** `keys` counts the keys that the user may read. With `hasMore`, counting stopped there. */
  | { kind: "prefix"; name: string; prefixBase64: string; keys: number; hasMore: boolean }
  | { kind: "key"; name: string; keyBase64: string; revision: number };

/** One level of the key hierarchy, with `/` as the delimiter. */
export interface KeyPage {
  prefix: string;
  entries: KeyEntry[];
  /** Pagination cursor to pass as `after`; null on the last page. */
  afterBase64: string | null;
  /** The ranges that the user may read, each with a prefix that contains it. Null if the user may read all keys. */
  readableRanges: { name: string; prefixBase64: string }[] | null;
}

export interface KeyVersion {
  revision: number;
  /** Null if the key was deleted at this revision. */
  value: string | null;
  isTruncated: boolean;
}

export interface KeyView {
  key: string;
  value: string;
  valueBytes: number;
  /** Whether `value` has been truncated. */
  isTruncated: boolean;
  revision: number;
  createRevision: number;
  version: number;
  /** Null unless the key has its own TTL. */
  ttlMs: number | null;
  /** The lease ID in hexadecimal. */
  lease: string | null;
  /** The versions of this key that have not been compacted, newest first. Null if the node cannot serve them now. */
  history: KeyVersion[] | null;
  /** Revisions below this one have been compacted. */
  historyFloor: number;
}

export interface LeaseView {
  id: string;
  /** Empty if the lease was granted without authentication. */
  owner: string;
  ttlMs: number;
  /** Remaining TTL. On a follower, it is an estimate. */
  leftMs: number;
  /** Up to 20 attached keys, excluding those of `locks`. */
  keys: string[];
  /** The locks that the lease holds or waits for. `waiting` counts all contenders but the first. */
  locks: { name: string; isHeld: boolean; waiting: number }[];
}

export interface WatcherView {
  peer: string;
  user: string;
  ranges: string[];
  lagRevisions: number;
}

export interface LeaseList {
  /** Up to 1000 leases, oldest first. */
  leases: LeaseView[];
  /** Number of newer leases omitted from `leases`. */
  omittedCount: number;
  /** Watchers on the node that served this response. */
  watchers: WatcherView[];
  /** True for an administrator. Other users see only their own leases and watchers. */
  showsAll: boolean;
}

export interface TimelineEvent {
  atMs: number;
  kind: "election" | "members" | "backup" | "start" | "finding";
  text: string;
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

export interface ApiError {
  error: string;
}

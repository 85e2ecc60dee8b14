/**
 * What the admin server answers in JSON, for the page in the browser and for other programs. Keys and values are
 * text, with escapes for what can't be shown. A key that is a parameter of another request is also there in
 * base64url. Times are milliseconds since 1970. A number is -1 if it is
 * unknown, and a latency is 0 if nothing was measured.
 *
 * | path                              | answer                                      |
 * | --------------------------------- | ------------------------------------------- |
 * | `/api/overview`                   | `Overview`                                  |
 * | `/api/series`                     | `Series`                                    |
 * | `/api/keys?prefix=P&after=K`      | `KeyPage`; P and K in base64url, or left out |
 * | `/api/key?key=K`                  | `KeyView`, or status 404                    |
 * | `/api/leases`                     | `Leases`                                    |
 * | `/api/timeline`                   | `Timeline`                                  |
 * | `/api/forecast`                   | `Forecasts`                                 |
 * | `/api/events`                     | server-sent events, each with an `Overview` |
 *
 * A request that fails gets an HTTP status of 400 or higher and an `ApiError`.
 */

export type Severity = "ok" | "notice" | "warning" | "critical";

/** One thing that somebody should know, in plain words. The `id` is stable: alerts and docs refer to it. */
export interface Finding {
  id: string;
  severity: Severity;
  /** The node that this is about; without one, the finding is about the cluster. */
  node?: number;
  what: string;
  why: string;
  doNext: string;
}

export type StageName = "queue" | "disk" | "network" | "apply";

export interface Latency {
  p50Ms: number;
  p99Ms: number;
}

/** Where puts spend their time, in the last 10 s. The leader measures this. */
export interface Stage extends Latency {
  name: StageName;
}

export interface NodeView {
  id: number;
  addresses: string[];
  role: "leader" | "follower" | "learner" | "leaving";
  isSelf: boolean;
  /** Whether the node has answered the leader within the last election timeout. */
  answers: boolean;
  behindEntries: number;
  /** Until the node has reported them, this text is empty and the numbers that follow are -1. */
  version: string;
  startedMs: number;
  syncP99Ms: number;
  diskFreeBytes: number;
  memoryBytes: number;
}

export interface Overview {
  nowMs: number;
  /** The node that answers. */
  node: number;
  leader: number | null;
  term: number;
  verdict: Severity;
  /** The verdict in a sentence: "Healthy. One more node may fail." */
  sentence: string;
  /** How many more voting members may fail before the cluster stops. */
  mayFail: number;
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

/** The last 15 minutes, one point each 5 s, oldest first. */
export interface Series {
  points: Point[];
}

export type KeyEntry =
  /** At most 1000 `keys` are counted. 0: the user may not read all of them. */
  | { kind: "prefix"; name: string; prefixBase64: string; keys: number }
  | { kind: "key"; name: string; keyBase64: string; valueBytes: number; revision: number };

/** One level of the tree of keys, in which `/` separates the levels. */
export interface KeyPage {
  prefix: string;
  entries: KeyEntry[];
  /** What `after` must be to get the next entries, or null at the end. */
  afterBase64: string | null;
}

export interface KeyVersion {
  revision: number;
  /** Null: the key was deleted at this revision. */
  value: string | null;
  isCut: boolean;
}

export interface KeyView {
  key: string;
  value: string;
  valueBytes: number;
  /** Whether `value` is only the beginning of a large value. */
  isCut: boolean;
  revision: number;
  createRevision: number;
  version: number;
  ttlMs: number | null;
  lease: string | null;
  /** What the history still has of this key, the newest first. */
  history: KeyVersion[];
  /** Older revisions than this one are no longer kept. */
  historyFloor: number;
}

export interface LeaseView {
  id: string;
  ttlMs: number;
  /** Null when another node leads: only the leader knows which leases were renewed. */
  leftMs: number | null;
  keys: string[];
  /** True if the owner of the lease holds a lock or a permit. A client that waits for one has a lease, too. */
  isLock: boolean;
  /** How many others wait for this lock. */
  waiting: number;
}

export interface WatcherView {
  peer: string;
  user: string;
  ranges: string[];
  behindRevisions: number;
}

export interface Leases {
  /** The oldest leases, in order. */
  leases: LeaseView[];
  /** How many newer ones there are. */
  leftOut: number;
  /** The watchers of the node that answers. */
  watchers: WatcherView[];
  /** False if the user's permissions may hide some. */
  showsAllLeases: boolean;
  showsAllWatchers: boolean;
}

export interface TimelineEvent {
  atMs: number;
  kind: "election" | "members" | "backup" | "start" | "finding";
  text: string;
}

/** Newest first. */
export interface Timeline {
  events: TimelineEvent[];
}

/** What will expire or run full. */
export interface Forecast {
  what: string;
  /** Null if it is too far away to forecast. If it has already happened, this is the time of the answer. */
  atMs: number | null;
  why: string;
  doNext: string;
}

/** The soonest first. */
export interface Forecasts {
  forecasts: Forecast[];
}

export interface ApiError {
  error: string;
}

/**
 * The store's responses on the admin port; see also cluster/admin/apiTypes.ts. Keys and values are strings with
 * non-printable bytes escaped. Keys that serve as request parameters are also provided in base64url.
 *
 * | path                         | response                                    |
 * | ---------------------------- | ------------------------------------------- |
 * | `/api/keys?prefix=P&after=K` | `KeyPage`; P and K in base64url, or omitted |
 * | `/api/size?prefix=P&after=K` | `PrefixSize` of up to 32,000 keys           |
 * | `/api/key?key=K`             | `KeyView`; 404 if the key has no history    |
 * | `/api/leases`                | `LeaseList`                                 |
 * | `/api/lock?name=N`           | `ContenderList`; N in base64url             |
 * | `/api/jobs`                  | `JobOverview`                               |
 */

/** A list that has reached its maximum length may be incomplete. */
export const maxListed = {
  versions: 50,
  leases: 1_000,
  keysPerLease: 20,
  contenders: 100,
  watchers: 1_000,
};

/** The keys under a prefix that the user may read. */
export interface PrefixSize {
  keys: number;
  /** Total size of the keys and their current values. */
  bytes: number;
  /** Null if all keys were counted. Otherwise, pass it as `after` to `/api/size`, and add the results. */
  afterBase64: string | null;
}

export interface NamedPrefix {
  name: string;
  prefixBase64: string;
}

export type KeyEntry =
  | ({ kind: "prefix" } & NamedPrefix & PrefixSize)
  /** `bytes` is the size of the key and its value. */
  | { kind: "key"; name: string; keyBase64: string; revision: number; bytes: number };

/** Each of these ends a level of the key hierarchy. They are the conventions of etcd and of Redis. */
export const keyDelimiters = ["/", ":"];

/** One level of the key hierarchy. */
export interface KeyPage {
  prefix: string;
  /** The segments of `prefix`, each with the prefix that ends with it. */
  breadcrumbs: NamedPrefix[];
  entries: KeyEntry[];
  /** Pagination cursor to pass as `after`; null on the last page. */
  afterBase64: string | null;
  /** The ranges that the user may read, each with a prefix that contains it. Null if the user may read all keys. */
  readableRanges: NamedPrefix[] | null;
}

export interface KeyVersion {
  revision: number;
  /** Null if the key was deleted at this revision. */
  value: string | null;
  isTruncated: boolean;
}

export interface KeyView {
  key: string;
  /** Null if the key does not exist. Its size, revisions and version are then 0. */
  value: string | null;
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
  /** The latest versions of this key that have not been compacted, newest first. Null if the node is too busy. */
  history: KeyVersion[] | null;
  /** Revisions below this one have been compacted. */
  historyFloor: number;
  /** Says how far back the history reaches, unless it is null. A 404 response says the same. */
  historyReach: string;
}

export interface LockView {
  name: string;
  /** Number of contenders after the first. The nodes do not know how many permits a semaphore has. */
  waiting: number;
  /** Null unless the lease is first in the lock's queue. */
  holder: Contender | null;
}

/** A client that holds a lock, or waits for it. */
export interface Contender {
  /**
   * The start of its value. A Clerk stores its host name and process ID, or its value in an election. Null if
   * the contenders' values are too large to be read in one request, or if the lock has just been released.
   */
  value: string | null;
  /** The key that has the whole value. Present only if `value` is truncated or null. */
  keyBase64?: string;
  /** The lease ID in hexadecimal. */
  lease: string;
  /** The fencing token. */
  token: number;
  /** Time since it requested the lock, which includes its wait in the queue. */
  ageMs: number;
  /** True if the age may be much greater, usually because the lock is older than this node's process. */
  isOlder: boolean;
}

export interface ContenderList {
  /** In the order of the lock's queue, which starts with its holders. */
  contenders: Contender[];
  /** Includes those that were omitted. */
  count: number;
}

export interface LeaseView {
  id: string;
  /** Empty if the lease was granted without authentication. */
  owner: string;
  ttlMs: number;
  /** Remaining TTL. On a follower, it is an estimate. */
  leftMs: number;
  /** Attached keys, excluding those of `locks`. */
  keys: string[];
  /** True if the lease has keys, and all that were examined are under `reservedPrefix`. */
  hasOnlyReservedKeys: boolean;
  /** The locks that the lease holds or waits for. */
  locks: LockView[];
}

export interface WatcherView {
  peer: string;
  user: string;
  ranges: string[];
  lagRevisions: number;
}

export interface LeaseList {
  /** Oldest first. */
  leases: LeaseView[];
  /** Number of newer leases omitted from `leases`. */
  omittedCount: number;
  /** The serving node's watchers, in descending order of lag. At equal lag, those with only reserved keys come last. */
  watchers: WatcherView[];
  /** True for an administrator. Other users see only their own leases and watchers. */
  showsAll: boolean;
}

export interface JobName {
  /** The prefix of the namespace, which may be empty. */
  namespace: string;
  name: string;
}

export type JobPriority = "high" | "normal" | "low";

export interface QueueView
  extends JobName, Record<"waiting" | "delayed" | "active" | "dead" | "workers", number> {
  /** When the oldest waiting or active job became due. */
  oldestDueMs: number | null;
  failures: QueueFailures;
  /** Null unless the queue is paused. */
  pause: PauseView | null;
  /** The rate limits that recent claims count toward, shortest window first. */
  limitWindows: LimitWindowView[];
  /** The few that have run longest, in that order. They may be omitted to limit the load. */
  activeJobs: ActiveJobView[];
  /** The latest few, newest first. */
  deadLetters: DeadLetterView[];
}

/** What is shown of a job in every state. */
export interface JobView {
  /** In the notation of `formatKey`. */
  id: string;
  priority: JobPriority;
  /** How many runs have failed or were lost. */
  attempts: number | null;
  /** That of the last such run. */
  error: string | null;
}

/** The waiting, delayed and active jobs that have an error. */
export interface QueueFailures {
  /** Waiting jobs whose last run was lost. */
  lost: number;
  /** All others. */
  failing: number;
  /** How many jobs were examined. */
  checked: number;
  /** False if some jobs were not examined, so that the counts are lower bounds. */
  isComplete: boolean;
  /** The first few, starting with the lost ones. */
  jobs: FailingJobView[];
}

export interface FailingJobView extends JobView {
  error: string;
  state: "lost" | "waiting" | "delayed" | "active";
  /** When its delay ends. Null unless it is delayed. */
  nextMs: number | null;
}

export interface PauseView {
  /** Null if the pause lasts until the queue is resumed. */
  leftMs: number | null;
}

export interface LimitWindowView {
  windowMs: number;
  /** How many runs a window allows, according to the worker with the latest claim. */
  max: number;
  /** How many runs count toward the limit now. */
  runs: number;
  /** The time until the first of them no longer count. */
  freesInMs: number;
}

export interface ActiveJobView extends JobView {
  /** By the worker's clock. */
  startedMs: number | null;
  host: string | null;
  pid: number | null;
}

export interface DeadLetterView extends JobView {
  failedMs: number;
  /** The start of the message. Null if it is missing, or was omitted to limit the load. */
  message: string | null;
  /** True if the message or the error is incomplete. */
  isTruncated: boolean;
}

export interface ScheduleView extends JobName {
  expression: string | null;
  timeZone: string | null;
  /** The next tick in the future. Null if the expression has none, or takes too long to evaluate. */
  nextMs: number | null;
  /** The tick after the last run, if it has passed and no process has started it. */
  missedMs: number | null;
  /** The start of the last run, which `status` describes. */
  lastMs: number | null;
  status: string | null;
  /** The error of the last run if `status` is "failed". Otherwise, the start of the previous run's error. */
  error: string | null;
}

/** Times are Unix milliseconds. A field is null if its stored value is missing or corrupt. */
export interface JobOverview {
  nowMs: number;
  queues: QueueView[];
  schedules: ScheduleView[];
  /** False if the user may read only some namespaces. */
  showsAll: boolean;
  /** True if queues or schedules may have been omitted to limit the work. */
  isTruncated: boolean;
}

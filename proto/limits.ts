import { KiB, MiB } from "../lib/bytes.js";

/** Limits that the state machine enforces. They are not configurable, because replicas would diverge. */
export const replicated = {
  /** Maximum size of the MVCC history until the leader logs another limit. */
  initialHistoryBytes: 1024 * MiB,
  /** Maximum size of the MVCC history in C++-compatible mode, where no limit can be logged. */
  cppHistoryBytes: 16 * MiB,
  /** Maximum size of a value. An Append that would exceed it is rejected. */
  maxValueBytes: 16 * MiB,
  /** Above this count, the user with the most sessions loses the least recently used one. */
  maxSessions: 100_000,
  /** A session expires after this much idle time, measured by the log's clock. */
  maxSessionIdleMs: 3_600_000,
  /** Maximum distance between a request ID and the session's oldest unfinished request ID. */
  maxSessionWindow: 8192,
  /** Cached outcomes across all sessions. Above this count, the user with the most outcomes loses sessions. */
  maxSessionOutcomes: 4 * 1024 * 1024,
  /** Sessions evicted per command, to bound apply latency. */
  maxSessionDropsPerCommand: 64,
  /**
   * Maximum number of keys that expire in one revision. A Lease entry leaves further leases to the next one.
   * The keys of one lease always expire together, as do keys created by the same write with the same deadline.
   */
  maxExpiredKeysPerRevision: 1000,
  /** Keys that are checked in one step for a request that uses leases which its user did not grant. */
  maxCheckedLeaseKeys: 4096,
  maxClientIdBytes: 256,
  /** Maximum size of a user name, and so of a session's owner. */
  maxUserNameBytes: 64,
  /** Maximum number of reads, writes, ranges or leases in a `KeyValue` request. */
  maxRequestItems: 1024,
  /** Maximum number of comparisons and operations in a transaction or a batch, including nested ones. */
  maxTxnItems: 8192,
  /** Once the writes of a batch have visited this many keys, the rest of them are left to the client's next batch. */
  maxBatchKeys: 16_384,
  /**
   * Like `maxBatchKeys`, for the bytes that the writes return or copy. A write with a large result ends its batch, so
   * only the last reply to a batch can be large.
   */
  maxBatchResultBytes: 256 * KiB,
  /** Maximum nesting depth of transactions. */
  maxTxnDepth: 32,
  /** Total size of all users and roles: enough for about 5,000 users. */
  maxAccessBytes: 1 * MiB,
  /** Maximum key size in a log entry. Requests are checked against the lower `KvOptions.maxKeyBytes`. */
  maxKeyBytes: 4 * MiB,
} as const;

/** The history's age limit if only a size is set, and the age beyond which revisions count as old. Kubernetes expects this much. */
export const defaultHistoryMs = 300_000;
/** Stands for no age limit in `SetRetention`, in the log and in snapshots, where 0 means "unchanged". */
export const unlimitedHistoryMs = Number.MAX_SAFE_INTEGER;

/** A node reports a peer as unreachable if a probe gets no response within this time. */
export const probeTimeoutMs = 1_000;

import { MiB } from "../lib/bytes.js";

/** Limits that the state machine enforces. They are not configurable, because replicas would diverge. */
export const replicated = {
  /** Total size of the retained overwritten and deleted versions. The in-memory log is at least as large: see `SnapshotTaker`. */
  maxHistoryBytes: 24 * MiB,
  /** Maximum size of a value. An Append that would exceed it is rejected. */
  maxValueBytes: 16 * MiB,
  /** Above this count, the least recently used session is evicted. */
  maxSessions: 100_000,
  /** A session expires after this much idle time, measured by the log's clock. */
  maxSessionIdleMs: 3_600_000,
  /** Maximum distance between a request id and the session's oldest unfinished request id. */
  maxSessionWindow: 8192,
  /** Cached outcomes across all sessions. Above this count, the least recently used sessions are evicted. */
  maxSessionOutcomes: 4 * 1024 * 1024,
  /** Sessions evicted per command, to bound apply latency. */
  maxSessionDropsPerCommand: 64,
  /**
   * Keys with their own TTL that one log entry may expire, to bound apply latency. Keys created by
   * the same write with the same deadline always expire together.
   */
  maxExpiredKeysPerEntry: 1000,
  maxClientIdBytes: 256,
  /** A session name is the client id plus, for protocol v1, a suffix that identifies the process. */
  maxSessionNameBytes: 256 + 19,
  /** Keys that one write may compare or delete through ranges and leases. More would delay heartbeats. */
  maxKeysPerWrite: 10_000,
  /** A lease with this many keys accepts no more. The write that reaches the limit may exceed it. */
  maxKeysPerLease: 8192,
  /** Compares, operations, ranges or leases in one `KeyValue` request. */
  maxRequestItems: 1024,
  /** Total size of all users and roles: enough for about 5,000 users. */
  maxAccessBytes: 1 * MiB,
  /** Maximum key size in a log entry. Requests are checked against the lower `KvOptions.maxKeyBytes`. */
  maxKeyBytes: 4 * MiB,
} as const;

/** A node reports a peer as unreachable if a probe gets no response within this time. */
export const probeTimeoutMs = 1_000;

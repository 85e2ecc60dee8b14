/** Options of `Clerk`, with their defaults. */
export const clerkDefaults = {
  /** Default call timeout, including retries. */
  timeoutMs: 30_000,
  /**
   * Timeout per attempt, excluding request transfer time. Extended while a reply is being received. On a slow node,
   * writes use twice the previous write's latency.
   */
  attemptTimeoutMs: 2_000,
  /**
   * If calls are pending at the leader and no node has responded for this long, the Clerk probes
   * the other nodes for a new leader. With `Infinity` it waits for `attemptTimeoutMs`.
   */
  silenceMs: 100,
  /** Bounds of the retry backoff, which applies once every node has failed. */
  minBackoffMs: 5,
  maxBackoffMs: 250,
  /** Additional calls are queued in order, up to `maxQueuedCalls`. */
  maxCallsInFlight: 1024,
  maxQueuedCalls: 65_536,
};

export type ClerkOptions = Readonly<typeof clerkDefaults>;

/** Fixed limits that several modules share. */
export const clerkLimits = {
  /** Request size excluding the key and value: tags, lengths, IDs and the RpcHeader. */
  requestOverheadBytes: 256,
  /** Default TTL of leases and locks. */
  leaseTtlMs: 10_000,
  minLeaseTtlMs: 1_000,
} as const;

/** The default value of each of the `ClerkOptions`. */
export const clerkDefaults = {
  /** Timeout of a call that sets none, in milliseconds, including retries. */
  timeoutMs: 30_000,
  /**
   * Timeout per attempt in milliseconds, excluding the time to transfer the request and to replicate a write. Extended
   * while a reply is being received. After a write has taken more than half of this time, writes get six times as long.
   * A connection that is unresponsive for this long is replaced.
   */
  attemptTimeoutMs: 2_000,
  /**
   * If calls are pending at a node that has not responded for this many milliseconds, the Clerk checks the connection, and
   * asks the other nodes for a new leader. With `Infinity` it waits for `attemptTimeoutMs`.
   */
  silenceMs: 100,
  /** Initial retry backoff in milliseconds, which applies once every node has failed. */
  minBackoffMs: 5,
  /** Upper bound of the retry backoff, in milliseconds. */
  maxBackoffMs: 250,
  /**
   * Maximum number of reads that await a reply. It also limits the number of writes per batch, which never exceeds
   * 1,024. Any number of additional calls are queued in order, until their deadlines.
   */
  maxCallsInFlight: 1024,
};

/** A Clerk's timeouts and limits. Each must be greater than 0. */
export interface ClerkOptions extends Readonly<typeof clerkDefaults> {}

/** Fixed limits that several modules share. */
export const clerkLimits = {
  /** Request size excluding the key and value: tags, lengths, IDs and the RpcHeader. */
  requestOverheadBytes: 256,
  /** Default TTL of leases and locks. */
  leaseTtlMs: 10_000,
  minLeaseTtlMs: 1_000,
} as const;

/** How long a `close` waits for the work that was begun before it. */
export const maxFlushMs = 5_000;

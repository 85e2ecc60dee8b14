import type { Clerk } from "mprpc-raft/clerk";

export interface RateLimit {
  /** Maximum number of requests per window. */
  readonly maxRequests: number;
  /** Window length. A client's window starts with its first request. */
  readonly windowMs: number;
}

/**
 * Counts a request from `client` and returns whether it is allowed. The counter is shared by all processes.
 *
 *     if (!(await isAllowed(clerk, request.ip, { maxRequests: 100, windowMs: 60_000 })))
 *       return reply.status(429).send("too many requests");
 */
export async function isAllowed(
  clerk: Clerk,
  client: string,
  { maxRequests, windowMs }: RateLimit,
): Promise<boolean> {
  const key = `rate/${client}`;
  const counted = await clerk
    .transaction()
    // The first request creates the counter, which expires at the end of the window.
    .check(key, null)
    .put(key, "1", { ttlMs: windowMs })
    .otherwise((steps) => steps.add(key, 1).read(key))
    .commit();
  return counted.ok || Number(counted.reads[0]?.value) <= maxRequests;
}

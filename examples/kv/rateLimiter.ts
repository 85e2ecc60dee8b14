import type { Clerk } from "mprpc-raft/clerk";

export interface RateLimit {
  /** How many requests are allowed in each window. */
  readonly maxRequests: number;
  /** A client's window begins with its first request. */
  readonly windowMs: number;
}

/**
 * Counts a request of `client`, and returns whether it is allowed. All processes count together.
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
    // The first request starts the window: the key deletes itself at its end.
    .check(key, null)
    .put(key, "1", { ttlMs: windowMs })
    .otherwise((steps) => steps.add(key, 1).read(key))
    .commit();
  return counted.ok || Number(counted.reads[0]?.value) <= maxRequests;
}

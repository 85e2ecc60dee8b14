import type { User } from "../state/users/users.js";

/** A user's token buckets for requests and bytes. Each holds at most one second's worth. */
interface Budget {
  requests: number;
  bytes: number;
  atMs: number;
}

/** Per-user rate limiter for this node. Allows bursts of up to one second's worth of requests and bytes. */
export class RateLimiter {
  readonly #now: () => number;
  readonly #budgets = new Map<string, Budget>();

  constructor(now: () => number) {
    this.#now = now;
  }

  /** Charges a request and returns null, or returns an error message if a limit is exceeded. */
  charge(user: User, bytes: number): string | null {
    const { requestsPerSecond, bytesPerSecond } = user;
    if (requestsPerSecond === 0 && bytesPerSecond === 0) return null;
    const budget = this.#refillBudget(user);
    if (requestsPerSecond > 0 && budget.requests < 1)
      return `user "${user.name}" exceeded the rate limit of ${requestsPerSecond} requests per second`;
    // A request may overdraw the budget; otherwise one larger than the bucket would never be accepted.
    if (bytesPerSecond > 0 && budget.bytes <= 0)
      return `user "${user.name}" exceeded the rate limit of ${bytesPerSecond} bytes per second`;
    budget.requests--;
    budget.bytes -= bytes;
    return null;
  }

  /** False while the user's byte budget is exhausted. */
  hasBytesLeft(user: User): boolean {
    return user.bytesPerSecond === 0 || this.#refillBudget(user).bytes > 0;
  }

  /** Charges the size of a reply to the user's budget. */
  chargeReply(user: User, bytes: number): void {
    if (user.bytesPerSecond > 0) this.#refillBudget(user).bytes -= bytes;
  }

  #refillBudget({ name, requestsPerSecond, bytesPerSecond }: User): Budget {
    const atMs = this.#now();
    const old = this.#budgets.get(name);
    const seconds = old === undefined ? 1 : (atMs - old.atMs) / 1000;
    const left = (of: number, perSecond: number): number =>
      Math.min(perSecond, of + seconds * perSecond);
    const budget = {
      requests: left(old?.requests ?? 0, requestsPerSecond),
      bytes: left(old?.bytes ?? 0, bytesPerSecond),
      atMs,
    };
    this.#budgets.set(name, budget);
    return budget;
  }
}

import type { User } from "./users.js";

/** The requests and bytes that a user has left. The budget holds at most one second's worth of each. */
interface Budget {
  requests: number;
  bytes: number;
  atMs: number;
}

/**
 * The limits of users on this node. A user that has done nothing for a second may do the work of a second at
 * once.
 */
export class UserLimits {
  readonly #now: () => number;
  readonly #budgets = new Map<string, Budget>();

  constructor(now: () => number) {
    this.#now = now;
  }

  /** Counts a request, or returns which limit it exceeds. */
  refusalOf(user: User, bytes: number): string | null {
    const { requestsPerSecond, bytesPerSecond } = user;
    if (requestsPerSecond === 0 && bytesPerSecond === 0) return null;
    const budget = this.#budgetOf(user);
    if (requestsPerSecond > 0 && budget.requests < 1)
      return `the user "${user.name}" may send ${requestsPerSecond} requests a second`;
    // The last request may overdraw the budget. Otherwise a large one could never be sent.
    if (bytesPerSecond > 0 && budget.bytes <= 0)
      return `the user "${user.name}" may send and receive ${bytesPerSecond} bytes a second`;
    budget.requests--;
    budget.bytes -= bytes;
    return null;
  }

  /** False when the user has to wait for more bytes. */
  hasBytesLeft(user: User): boolean {
    return user.bytesPerSecond === 0 || this.#budgetOf(user).bytes > 0;
  }

  /** Counts the bytes of a reply. */
  replied(user: User, bytes: number): void {
    if (user.bytesPerSecond > 0) this.#budgetOf(user).bytes -= bytes;
  }

  #budgetOf({ name, requestsPerSecond, bytesPerSecond }: User): Budget {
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

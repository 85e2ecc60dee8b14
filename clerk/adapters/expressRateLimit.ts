/**
 * A store for the `express-rate-limit` package.
 * @module
 */

import { checkInteger, checkOptions } from "../clerkError.js";
import { text, type KeyValue, type Namespace } from "../index.js";

/** Options of the `RateLimitStore` constructor. */
export interface RateLimitStoreOptions {
  /** Key prefix for the counters. Each limiter needs its own. Default: `rate-limit/`. */
  readonly prefix?: string | undefined;
}

/** A client's use of its current window. */
export interface RateLimitInfo {
  /** The number of requests, including rejected ones. */
  totalHits: number;
  /** The end of the window. */
  resetTime: Date;
}

/**
 * Lets several web servers enforce one limit. Each request is one write, and is counted exactly once. A window starts with a
 * client's first request and ends by the cluster's clock, so the servers' clocks don't matter.
 *
 * ```ts
 * app.use(rateLimit({ windowMs: 60_000, limit: 100, store: new RateLimitStore(clerk) }));
 * ```
 */
export class RateLimitStore {
  /** The key prefix. */
  readonly prefix: string;
  /** Tells the middleware that other instances share the counters. */
  readonly localKeys = false;
  readonly #counters: Namespace;
  #windowMs = 60_000;

  /** The caller is responsible for closing `clerk`. @throws ClerkError INVALID_ARGUMENT for an unknown option. */
  constructor(clerk: Namespace, options: RateLimitStoreOptions = {}) {
    checkOptions("RateLimitStore", options, { prefix: true });
    this.prefix = options.prefix ?? "rate-limit/";
    this.#counters = clerk.namespace(this.prefix).withCodec(text);
  }

  /** Called by the middleware with its options. */
  init(options: Readonly<Record<"windowMs", number>>): void {
    checkInteger(options.windowMs, 1, "windowMs");
    this.#windowMs = options.windowMs;
  }

  /** Returns undefined if the client has no current window. */
  async get(key: string): Promise<RateLimitInfo | undefined> {
    const entry = await this.#counters.getEntry(key);
    return entry && this.#toInfo(entry);
  }

  /** Counts a request. */
  async increment(key: string): Promise<RateLimitInfo> {
    const { reads } = await this.#counters
      .transaction()
      .check(key, null)
      .put(key, "1", { ttlMs: this.#windowMs })
      .read(key)
      .otherwise((steps) => steps.add(key, 1).read(key))
      .commit();
    return this.#toInfo(reads[0]!);
  }

  /** Takes back a request. A counter never falls below 0, and an expired one stays deleted. */
  async decrement(key: string): Promise<void> {
    await this.#counters.transaction().compare(key, "value", ">", "0").add(key, -1).commit();
  }

  /** Ends a client's window. */
  async resetKey(key: string): Promise<void> {
    await this.#counters.delete(key);
  }

  /** Ends all windows. */
  async resetAll(): Promise<void> {
    await this.#counters.deleteRange({ prefix: "" });
  }

  #toInfo({ value, ttlMs = this.#windowMs }: KeyValue<string>): RateLimitInfo {
    // The middleware subtracts `Date.now()` from this, whatever the Clerk's clock says.
    // oxlint-disable-next-line no-restricted-properties
    return { totalHits: Number(value), resetTime: new Date(Date.now() + ttlMs) };
  }
}

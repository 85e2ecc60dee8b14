/**
 * The counters limit claims, but a stall can delay a job until its claim has left the window. A job must therefore start
 * within an allowance after its claim was sent, or else renew its counter first. No interval of the window less that
 * allowance then has more than `max` starts.
 */

import { performance } from "../../../lib/timers.js";
import type { QueueStore } from "./keys.js";
import type { Limiter, Ticket } from "./limiter.js";

/** The allowance as a share of the window. The guide's margin of 10 % covers it. */
const windowShare = 1 / 12;
/** A distant worker's allowance, in round trips. */
const roundTripsAllowed = 2.5;
/** The shortest round trip is that of the current and the previous period. A period has at least this length and size. */
const minPeriodMs = 10_000;
const minPeriodSamples = 8;

export class LateStarts {
  readonly #store: QueueStore;
  readonly #limiter: Limiter;
  readonly #minAllowanceMs: number;
  /** The latest renewal of each counter, by its key. */
  readonly #renewals = new Map<string, Pick<Ticket, "sentMs" | "revision">>();
  /** An estimate that followed the recent round trips would take a stall for distance. */
  #period = { startMs: performance.now(), samples: 0, shortestMs: Infinity };
  #earlierShortestMs: number;

  /** @param roundTripMs the duration of an earlier write, so that a stall of the very first claim shows too. */
  constructor(store: QueueStore, limiter: Limiter, windowMs: number, roundTripMs: number) {
    this.#store = store;
    this.#limiter = limiter;
    this.#minAllowanceMs = windowMs * windowShare;
    this.#earlierShortestMs = roundTripMs;
  }

  /** Called with the reply to a ticket's claim or renewal. */
  observe({ sentMs }: Ticket): void {
    const nowMs = performance.now();
    const { startMs, samples, shortestMs } = this.#period;
    if (nowMs - startMs > minPeriodMs && samples >= minPeriodSamples) {
      this.#earlierShortestMs = shortestMs;
      this.#period = { startMs: nowMs, samples: 0, shortestMs: Infinity };
    }
    this.#period.samples++;
    this.#period.shortestMs = Math.min(this.#period.shortestMs, nowMs - sentMs);
  }

  isLate({ counter, sentMs, revision }: Ticket): boolean {
    // A renewal shows that the counter has existed since its own claim, so it also covers the later claims.
    const renewal = this.#renewals.get(counter.key);
    const coveredMs = renewal !== undefined && renewal.revision <= revision ? renewal.sentMs : 0;
    const shortestMs = Math.min(this.#period.shortestMs, this.#earlierShortestMs);
    const allowanceMs = Math.max(this.#minAllowanceMs, roundTripsAllowed * shortestMs);
    return performance.now() - Math.max(sentMs, coveredMs) > allowanceMs;
  }

  /** Makes the ticket's counter last another window. Returns false if it no longer holds the claim, or the renewal fails. */
  async renew(ticket: Ticket, signal: AbortSignal): Promise<boolean> {
    const { counter, revision } = ticket;
    const sentMs = performance.now();
    const steps = this.#store
      .transaction()
      .compare(counter.key, "version", ">", 0)
      .compare(counter.key, "createRevision", "<=", revision);
    this.#limiter.addCount(steps, ticket);
    const result = await steps.commit({ signal, timeoutMs: Infinity }).catch(() => undefined);
    if (result === undefined) return false;
    this.observe({ ...ticket, sentMs });
    if (result.ok) this.#renewals.set(counter.key, { sentMs, revision });
    return result.ok;
  }
}

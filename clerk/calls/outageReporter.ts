import type { LinkedList } from "../../lib/linkedList.js";
import { maxSilentOutageMs } from "../../lib/warnings.js";
import type { Router } from "../connection/router.js";
import type { Call } from "./call.js";
import { describeOutage } from "./outcome.js";

/** One attempt counts as no more than this toward an outage, because the process may have been blocked or asleep. */
const maxCountedAttemptMs = 20_000;

/** How long one call has been failing. */
export class FailureStreak {
  failingMs = 0;
  lastAttemptAt: number | undefined;
  /** Whether the call's outage has been reported, by it or by another call. */
  isReported = false;
}

/** Reports each outage once, if a call without a deadline keeps failing. Such a call would otherwise wait in silence. */
export class OutageReporter {
  readonly #router: Router;
  readonly #pending: LinkedList<Call>;
  readonly #report: (text: string) => void;
  /** The call that has reported the current outage. */
  #reporter: Call | undefined;

  /** @param pending the calls that the Clerk's user waits for. */
  constructor(router: Router, pending: LinkedList<Call>, report: (text: string) => void) {
    this.#router = router;
    this.#pending = pending;
    this.#report = report;
  }

  /** Called before each attempt or backoff of `call`. */
  onAttempt(call: Call, streak: FailureStreak, now: number): void {
    streak.failingMs += Math.min(now - (streak.lastAttemptAt ?? now), maxCountedAttemptMs);
    streak.lastAttemptAt = now;
    if (streak.failingMs < maxSilentOutageMs || call.deadline !== Infinity || streak.isReported)
      return;
    if (this.#reporter === undefined && this.#hasEndlessCall()) {
      this.#report(`the Clerk ${describeOutage(this.#router, call.failures)}`);
      this.#reporter = call;
    }
    streak.isReported = this.#reporter !== undefined;
  }

  /** Ends the current outage. */
  onServed(streak: FailureStreak, needsLeader: boolean): void {
    // A call that needs no leader can succeed in the middle of an outage, so it counts only once the reporter has given up.
    if (streak.isReported || needsLeader || this.#reporter?.stopped) this.#reporter = undefined;
  }

  /** Opening a session has no deadline, but the writes that wait for it may all have one, and report their own errors. */
  #hasEndlessCall(): boolean {
    return this.#pending.toArray().some(({ deadline }) => deadline === Infinity);
  }
}

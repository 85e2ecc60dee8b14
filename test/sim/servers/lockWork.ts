import { ClerkError, type Clerk, type Lock } from "../../../clerk/index.js";
import type { FencedWrite } from "../../support/linearizability/revisions/exclusion.js";
import type { Prng } from "../../support/prng.js";

const name = "shared";
const maxTtlMs = 3_000;
const maxHoldMs = 300;
/** Maximum time that a client waits for the lock. */
const maxWaitMs = 5_000;
/** Probability that a rush follows an attempt to acquire the lock. */
const rushChance = 0.5;

/** Checks mutual exclusion among the holders of one lock, and the permits of one semaphore. */
export class LockReferee {
  readonly writes: FencedWrite[] = [];
  /** Number of lock acquisitions. */
  acquisitions = 0;
  /** Number of acquired permits of the semaphore. */
  permitCount = 0;
  clocksAreGood: boolean;
  /** By the number of permits. */
  readonly #holders = new Map<
    number,
    { readonly token: number; readonly isHeld: () => boolean }[]
  >();

  /** @param clocksAreGood whether clock drift is within the Clerk's bound. If not, only fenced writes are checked. */
  constructor(clocksAreGood: boolean) {
    this.clocksAreGood = clocksAreGood;
  }

  /** Returns a violation message if other clients still believe that they hold all permits. */
  acquired(token: number, isHeld: () => boolean, permits = 1): string | null {
    if (permits === 1) this.acquisitions++;
    else this.permitCount++;
    const others = this.#holders.get(permits)?.filter((holder) => holder.isHeld()) ?? [];
    this.#holders.set(permits, [...others, { token, isHeld }]);
    if (others.length < permits || !this.clocksAreGood) return null;
    const tokens = others.map((it) => it.token).join(", ");
    return `a lock has more than ${permits} holders, with the tokens ${tokens} and ${token}`;
  }
}

export interface LockWorkContext {
  readonly clerk: Clerk;
  readonly prng: Prng;
  readonly referee: LockReferee;
  /** Schedules a task in the client process after `ms`. */
  readonly after: (ms: number, task: () => void) => void;
  readonly failed: (error: Error) => void;
}

/** A client that repeatedly acquires a lock, writes under it, and releases it. In between, it starts rushes. */
export class LockWork {
  readonly #rush: () => Promise<void>;
  readonly #context: LockWorkContext;
  #isStopped = true;
  #isRunning = false;
  #waiting = new AbortController();

  constructor(context: LockWorkContext, rush: () => Promise<void>) {
    this.#rush = rush;
    this.#context = context;
  }

  start(): void {
    this.#isStopped = false;
    if (!this.#isRunning) this.#run().catch(this.#context.failed);
  }

  /** Releases the lock, or stops waiting for it. */
  stop(): void {
    this.#isStopped = true;
    this.#waiting.abort();
  }

  async #run(): Promise<void> {
    this.#isRunning = true;
    while (!this.#isStopped) {
      try {
        await this.#runLockCycle();
      } catch (error) {
        if (!(error instanceof ClerkError)) throw error;
      }
      if (!this.#isStopped && this.#context.prng.chance(rushChance)) await this.#rush();
      await this.#sleep(this.#context.prng.between(0, maxHoldMs));
    }
    this.#isRunning = false;
  }

  async #runLockCycle(): Promise<void> {
    const { clerk, prng, referee, failed } = this.#context;
    const giveUp = new AbortController();
    this.#waiting = giveUp;
    this.#context.after(prng.between(0, maxWaitMs), () => giveUp.abort());
    const lock = await clerk.lock(name, {
      signal: giveUp.signal,
      ttlMs: prng.int(1_000, maxTtlMs),
    });
    const problem = referee.acquired(lock.token, () => !lock.signal.aborted);
    if (problem !== null) failed(new Error(problem));
    try {
      for (let writes = prng.int(0, 3); writes > 0 && !this.#isStopped; writes--) {
        await this.#write(lock);
        await this.#sleep(prng.between(0, maxHoldMs));
      }
    } finally {
      await lock.release();
    }
  }

  /** Writes even after the lock's signal has aborted, as a paused process would. */
  async #write(lock: Lock): Promise<void> {
    const { clerk, referee } = this.#context;
    const write = clerk.transaction().holding(lock).put("fenced", `${lock.token}`);
    const { ok, revision } = await write.commit();
    if (ok) referee.writes.push({ token: lock.token, revision });
  }

  #sleep(ms: number): Promise<void> {
    return new Promise((resolve) => this.#context.after(ms, resolve));
  }
}

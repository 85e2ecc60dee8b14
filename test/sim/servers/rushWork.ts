import { ClerkError } from "../../../clerk/index.js";
import { toLatin1 } from "../../../lib/bytes.js";
import type { ChangeLog } from "../../support/linearizability/revisions/changeLog.js";
import type { LockWorkContext } from "./lockWork.js";

const key = "rush";
const permits = 2;
const maxCallsPerRush = 5;
/** The key holds the latest tokens, which must cover at least one batch. */
const maxTokens = 2 * maxCallsPerRush;
/** Upper bounds for delays and cancellations, from less than a round trip to more than a failover. */
const patiencesMs = [5, 50, 1_000];

/** Makes concurrent calls, some of which are canceled: `tryLock` of a shared semaphore, or `update` of a shared key. */
export class RushWork {
  readonly #name: string;
  readonly #context: LockWorkContext;
  /** Whether each update, by its token, was reported as applied. Undefined if its outcome is unknown. */
  readonly #reports = new Map<string, boolean | undefined>();

  constructor(name: string, context: LockWorkContext) {
    this.#name = name;
    this.#context = context;
  }

  async run(): Promise<void> {
    const { prng, after } = this.#context;
    const usesLocks = prng.chance(0.5);
    const calls = Array.from({ length: prng.int(2, maxCallsPerRush) }, async () => {
      const controller = new AbortController();
      if (prng.chance(0.4)) after(this.#drawMs(), () => controller.abort());
      try {
        await (usesLocks ? this.#holdPermit(controller.signal) : this.#update(controller.signal));
      } catch (error) {
        if (!(error instanceof ClerkError)) throw error;
      }
    });
    await Promise.all(calls);
  }

  /** Checks that each update took effect at most once, on the current value, and as its caller was told. */
  check(log: ChangeLog): void {
    const applied: string[] = [];
    for (let revision = 2; revision <= log.revision; revision++) {
      const change = log.changesOf(revision).find((it) => toLatin1(it.key) === key);
      if (change === undefined) continue;
      const value = toLatin1(change.now!.value);
      applied.push(...value.split(" ").filter((token) => !applied.includes(token)));
      if (value !== applied.slice(-maxTokens).join(" "))
        throw new Error(`an update was lost or applied twice at revision ${revision}: ${value}`);
    }
    for (const [token, report] of this.#reports)
      if (report !== undefined && report !== applied.includes(token))
        throw new Error(`update ${token} was wrongly reported as ${report ? "" : "not "}applied`);
  }

  async #holdPermit(signal: AbortSignal): Promise<void> {
    const { clerk, referee, after, failed } = this.#context;
    const lock = await clerk.tryLock(key, { permits, signal, ttlMs: 2_000 });
    if (lock === undefined) return;
    const problem = referee.acquired(lock.token, () => !lock.signal.aborted, permits);
    if (problem !== null) failed(new Error(problem));
    await new Promise<void>((resolve) => after(this.#drawMs(), resolve));
    await lock.release();
  }

  async #update(signal: AbortSignal): Promise<void> {
    const token = `${this.#name}.${this.#reports.size}`;
    const add = (value?: string) =>
      [...(value?.split(" ") ?? []), token].slice(-maxTokens).join(" ");
    this.#reports.set(token, undefined);
    try {
      await this.#context.clerk.update(key, add, { signal });
      this.#reports.set(token, true);
    } catch (error) {
      if (!(error as ClerkError).mayHaveHappened) this.#reports.set(token, false);
      throw error;
    }
  }

  #drawMs(): number {
    const { prng } = this.#context;
    return prng.int(1, prng.pick(patiencesMs));
  }
}

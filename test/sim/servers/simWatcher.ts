import { ClerkError } from "../../../clerk/clerkError.js";
import type { Clerk, WatchEvent } from "../../../clerk/index.js";
import { bytes } from "../../../clerk/values/codecs.js";
import { prefixRange, reservedPrefix } from "../../../proto/keyValue.js";
import type { ChangeLog } from "../../support/linearizability/revisions/changeLog.js";
import { checkWatcher } from "../../support/linearizability/revisions/watchers.js";

const retryMs = 100;

/** Schedules a task in the client process after `ms`. */
type After = (ms: number, task: () => void) => void;

/** Watches all keys with a Clerk, as soon as the cluster supports watches. */
export class SimWatcher {
  readonly #clerk: Clerk;
  readonly #after: After;
  readonly #previous: boolean;
  readonly #leave = new AbortController();
  readonly #events: WatchEvent<Buffer>[] = [];

  constructor(clerk: Clerk, after: After, previous: boolean) {
    this.#clerk = clerk;
    this.#after = after;
    this.#previous = previous;
  }

  /** Revision of the last observed change, or 0. */
  get revision(): number {
    return this.#events.at(-1)?.revision ?? 0;
  }

  async run(): Promise<void> {
    const { signal } = this.#leave;
    const ranges = [{ prefix: "" }, { prefix: reservedPrefix }];
    const options = { initial: true, previous: this.#previous, signal };
    while (!signal.aborted) {
      try {
        for await (const event of this.#clerk.withCodec(bytes).watchRange(ranges, options))
          this.#events.push(event);
      } catch (error) {
        if (!(error instanceof ClerkError)) throw error;
        if (error.code === "CLOSED" || signal.aborted) return;
        // In C++-compatible mode, the initial read succeeds but watches are not supported.
        if (error.code === "NOT_SUPPORTED" && this.#events.length === 1) this.#events.pop();
        // Retry only if the watch has not started yet, which can happen while all nodes are down.
        if (this.#events.length > 0) throw error;
        await new Promise<void>((resolve) => this.#after(retryMs, resolve));
      }
    }
  }

  /** @throws HistoryError if the observed events differ from the changes in `log`. */
  check(log: ChangeLog): void {
    const ranges = [prefixRange(new Uint8Array(0))];
    const { missing } = checkWatcher(log, { ranges, previous: this.#previous }, this.#events);
    if (missing > 0) throw new Error(`a watcher missed ${missing} changes`);
  }

  end(): void {
    this.#leave.abort();
  }
}

import { anyAborted } from "../../lib/abortListeners.js";
import { setAsyncDispose } from "../../lib/asyncDispose.js";
import { noBytes } from "../../lib/bytes.js";
import { callOptionNames, type CallOptions } from "../calls/call.js";
import { checkOptions } from "../checks.js";
import { ItemStream } from "../itemStream.js";
import { text } from "../values/codecs.js";
import { toBytes, View } from "../view.js";
import { leaseOptionNames, type LeaseOptions } from "./lease.js";
import { Held } from "./lock.js";
import type { QueueClient } from "./queueClient.js";
import { WaitQueue, type QueueEntries } from "./waitQueue.js";

/** Leadership held by this process after winning an election. */
export class Leadership extends Held {
  /** Calls `resign` at the end of an `await using` block. */
  declare readonly [Symbol.asyncDispose]: () => Promise<void>;

  static {
    setAsyncDispose(this.prototype, function () {
      return this.resign();
    });
  }

  /** Gives up leadership, so that the next candidate is elected. Behaves like `Lock.release`. */
  resign(): Promise<void> {
    return this.end();
  }
}

/**
 * Elects a leader among several processes, in the order in which they started campaigning.
 *
 * ```ts
 * const election = clerk.election("workers");
 * const leadership = await election.campaign("10.0.0.7:4000", { signal });
 * await work(leadership.signal);
 * ```
 */
export class Election {
  readonly #client: QueueClient;
  readonly #queue: WaitQueue;

  /** @internal */
  constructor(client: QueueClient, name: Uint8Array) {
    this.#client = client;
    this.#queue = new WaitQueue(name);
  }

  /** Resolves when this process is elected. `value` is published through `leader` and `observe`. */
  async campaign(value: string, options: LeaseOptions = {}): Promise<Leadership> {
    checkOptions("election.campaign", options, leaseOptionNames);
    return new Leadership(await this.#client.enter(this.#queue, toBytes(value, "value"), options));
  }

  /** Returns the current leader's value, or undefined if there is no leader. */
  async leader(options: CallOptions = {}): Promise<string | undefined> {
    checkOptions("election.leader", options, callOptionNames);
    return this.#getValue(await this.#queue.readFirst(this.#client.open(options)));
  }

  /** Yields the leader's value, initially and after each change; undefined while there is no leader. */
  observe(options: CallOptions = {}): ItemStream<string | undefined> {
    checkOptions("election.observe", options, callOptionNames);
    const ended = new AbortController();
    const signal = options.signal ? anyAborted(options.signal, ended.signal) : ended.signal;
    const current = { timeoutMs: options.timeoutMs ?? Infinity, signal };
    const leaders = this.#queue.observe(this.#client.open(current));
    return new ItemStream({
      next: async () => {
        const { value, done } = await leaders.next();
        // Once started, the stream outlasts cluster outages.
        current.timeoutMs = Infinity;
        return done ? null : [this.#getValue(value)];
      },
      end: () => {
        ended.abort();
        void leaders.return();
      },
    });
  }

  #getValue({ entries: [leader] }: QueueEntries): string | undefined {
    return leader && new View(noBytes, text).entry(leader).value;
  }
}

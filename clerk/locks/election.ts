import { setAsyncDispose } from "../../lib/asyncDispose.js";
import type { Range } from "../../proto/keyValue.js";
import { callOptionNames, type CallOptions } from "../calls/call.js";
import type { Calls } from "../calls/calls.js";
import { ItemStream, type ItemSource } from "../calls/itemStream.js";
import { text } from "../codecs.js";
import { checkOptions } from "../errors.js";
import { readState } from "../list.js";
import type { KeyValue, View } from "../view.js";
import { WatchEvents, type WatchEvent } from "../watch/watchEvents.js";
import { leaseOptionNames, type LeaseOptions } from "./lease.js";
import { Held } from "./lock.js";
import type { WaitQueue } from "./waitQueue.js";

/** Leadership held by this process after winning an election. */
export class Leadership extends Held {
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
 *     const election = clerk.election("workers");
 *     const leadership = await election.campaign("10.0.0.7:4000", { signal });
 *     await work(leadership.signal);
 */
export class Election {
  readonly #calls: Calls;
  readonly #queue: WaitQueue;
  readonly #candidates: View<string, string>;

  /** Internal; use `Clerk.election`. */
  constructor(calls: Calls, queue: WaitQueue, candidates: View<unknown, unknown>) {
    this.#calls = calls;
    this.#queue = queue;
    this.#candidates = candidates.withCodec(text);
  }

  /** Resolves when this process is elected. `value` is published through `leader` and `observe`. */
  async campaign(value: string, options: LeaseOptions = {}): Promise<Leadership> {
    checkOptions("election.campaign", options, leaseOptionNames);
    return new Leadership(await this.#queue.enter(this.#candidates.encode(value), options));
  }

  /** Returns the current leader's value, or undefined if there is no leader. */
  async leader(options: CallOptions = {}): Promise<string | undefined> {
    checkOptions("election.leader", options, callOptionNames);
    const { entries } = await readState(this.#calls, [this.#range], options);
    return oldest(entries.map((entry) => this.#candidates.entry(entry)))?.value;
  }

  /** Yields the leader's value, initially and after each leader change; undefined while there is no leader. */
  observe(options: CallOptions = {}): ItemStream<string | undefined> {
    checkOptions("election.observe", options, callOptionNames);
    const watched = { ...options, initial: true };
    const events = new WatchEvents(this.#calls, this.#candidates, [this.#range], watched);
    return new ItemStream(new Leaders(events));
  }

  get #range(): Range {
    return this.#candidates.range({ prefix: "" });
  }
}

/** Tracks the set of candidates and reports leader changes. */
class Leaders implements ItemSource<string | undefined> {
  readonly #events: ItemSource<WatchEvent<string>>;
  readonly #candidates = new Map<string, KeyValue<string>>();
  /** Fencing token of the last reported leader; 0 for no leader. */
  #token = -1;

  constructor(events: ItemSource<WatchEvent<string>>) {
    this.#events = events;
  }

  async next(): Promise<readonly (string | undefined)[] | null> {
    for (;;) {
      const events = await this.#events.next();
      if (events === null) return null;
      for (const event of events) this.#follow(event);
      const leader = oldest([...this.#candidates.values()]);
      const token = leader?.createRevision ?? 0;
      if (token === this.#token) continue;
      this.#token = token;
      return [leader?.value];
    }
  }

  end(): void {
    this.#events.end();
  }

  #follow(event: WatchEvent<string>): void {
    if (event.type === "put") this.#candidates.set(event.key, event);
    else if (event.type === "delete") this.#candidates.delete(event.key);
    else {
      this.#candidates.clear();
      for (const entry of event.entries) this.#candidates.set(entry.key, entry);
    }
  }
}

function oldest(entries: readonly KeyValue<string>[]): KeyValue<string> | undefined {
  return entries.toSorted((a, b) => a.createRevision - b.createRevision)[0];
}

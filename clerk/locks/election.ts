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
import type { Queue } from "./queue.js";

/** This process was elected. */
export class Leadership extends Held {
  declare readonly [Symbol.asyncDispose]: () => Promise<void>;

  static {
    setAsyncDispose(this.prototype, function () {
      return this.resign();
    });
  }

  /** As `Lock.release`: the next candidate is elected. */
  resign(): Promise<void> {
    return this.end();
  }
}

/**
 * Elects one of several processes, the one that has been a candidate for longest.
 *
 *     const election = clerk.election("workers");
 *     const leadership = await election.campaign("10.0.0.7:4000", { signal });
 *     await work(leadership.signal);
 */
export class Election {
  readonly #calls: Calls;
  readonly #queue: Queue;
  readonly #candidates: View<string, string>;

  /** Applications call `Clerk.election`. */
  constructor(calls: Calls, queue: Queue, candidates: View<unknown, unknown>) {
    this.#calls = calls;
    this.#queue = queue;
    this.#candidates = candidates.withCodec(text);
  }

  /** Resolves when this process is elected. The others get `value` from `leader` and `observe`. */
  async campaign(value: string, options: LeaseOptions = {}): Promise<Leadership> {
    checkOptions("election.campaign", options, leaseOptionNames);
    return new Leadership(await this.#queue.enter(this.#candidates.encode(value), options));
  }

  /** The value of the process that leads; undefined when none does. */
  async leader(options: CallOptions = {}): Promise<string | undefined> {
    checkOptions("election.leader", options, callOptionNames);
    const { entries } = await readState(this.#calls, [this.#range], options);
    return oldest(entries.map((entry) => this.#candidates.entry(entry)))?.value;
  }

  /** The value of the process that leads, now and after each election; undefined while none does. */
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

/** Follows the candidates to see who is in front. */
class Leaders implements ItemSource<string | undefined> {
  readonly #events: ItemSource<WatchEvent<string>>;
  readonly #candidates = new Map<string, KeyValue<string>>();
  /** The token of the last leader that was reported; 0: nobody. */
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

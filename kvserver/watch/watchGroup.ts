import { noBytes } from "../../lib/bytes.js";
import { Outcome } from "../../proto/keyValue.js";
import { watchLimits } from "../options.js";
import {
  readSlice,
  type Demand,
  type EncodedReply,
  type SharedEvent,
  type Slice,
  type WatchedState,
} from "./events.js";

/** Recent events buffered for blocked watchers: per watcher, and per group. */
export const recentBytesPerWatcher = 4 * 1024;
const maxRecentBytes = 1024 * 1024;

/** The events of one distribution. */
interface Batch {
  /** The last change in the ranges before the batch. */
  readonly after: number;
  /** The revisions of the first and the last event. */
  readonly first: number;
  readonly last: number;
  readonly events: Uint8Array;
}

/** What a `CatchUp` collects. */
interface Past {
  /** No watcher needs older events. */
  readonly after: number;
  /** `#newest` when the `CatchUp` began. */
  readonly newest: number;
  readonly collected: Collected;
}

/**
 * The watchers with the same demand, and the last events for them.
 *
 *     changes of the store     1  2  3 | 4  5 | 6  7  8  9 |
 *     events for this group    .     . |    . |    .  .    |
 *     batches                          | after 3: 5..5     | after 5: 7..8 |
 *
 * A watcher that has reached revision 5 or 6 gets the last batch. Batches are kept only while a watcher
 * lacks them, and only a few. A watcher that lacks more reads the history.
 */
export class WatchGroup<Watcher extends { reached: number }> {
  readonly name: string;
  readonly demand: Demand;
  readonly watchers = new Set<Watcher>();
  /** The last change in the ranges that was distributed. */
  #newest: number;
  #batches: Batch[] = [];
  #bytes = 0;
  #next = new Collected();
  /** The last reply, which the next watcher is likely to need, too. */
  #reply: { readonly batch: number; readonly reply: EncodedReply } | null = null;
  #slice: Slice | null = null;
  #past: Past | null = null;

  constructor(name: string, demand: Demand, revision: number) {
    this.name = name;
    this.demand = demand;
    this.#newest = revision;
  }

  /** Whether a watcher that has reached `revision` lacks nothing. */
  isUpToDate(revision: number): boolean {
    return revision >= this.#newest;
  }

  // --- distributing

  /** Adds an event to the next batch. Returns true for the first one. */
  collect(event: SharedEvent): boolean {
    return this.#next.add(event, this.demand.previous);
  }

  /** Ends the batch. @param before the last revision that was distributed before it. */
  closeBatch(before: number): void {
    const { events, first, last } = this.#next;
    this.#next = new Collected();
    // Watchers that were up to date need nothing older from the history.
    for (const watcher of this.watchers)
      if (this.isUpToDate(watcher.reached)) watcher.reached = before;
    if (events === null) return this.skipTo(last);
    this.#reply = null;
    this.#slice = null;
    const batch = { after: this.#newest, first, last, events: joined(events) };
    this.#batches.push(batch);
    this.#bytes += batch.events.length;
    this.#newest = last;
    this.#dropOld();
  }

  /** There may be any changes up to `revision`, which watchers must read from the history. */
  skipTo(revision: number): void {
    this.#newest = revision;
    this.forgetBatches();
  }

  /** Forgets the batches if all watchers have them. */
  forgetSent(): void {
    for (const watcher of this.watchers) if (!this.isUpToDate(watcher.reached)) return;
    this.forgetBatches();
  }

  forgetBatches(): void {
    this.#batches = [];
    this.#bytes = 0;
    this.#reply = null;
    this.#slice = null;
  }

  // --- the past, for watchers that have begun there

  /** Returns the revision after which the watchers need events. */
  beginPast(): number {
    let after = this.#newest;
    for (const { reached } of this.watchers) after = Math.min(after, reached);
    this.#past = { after, newest: this.#newest, collected: new Collected() };
    return after;
  }

  /** Returns how many bytes the event takes. */
  collectPast(event: SharedEvent): number {
    if (this.#past === null || event.revision <= this.#past.after) return 0;
    const { collected } = this.#past;
    const before = collected.bytes;
    collected.add(event, this.demand.previous);
    return collected.bytes - before;
  }

  /** Adds the events before all others. Watchers read the history if that is not possible. */
  endPast(isWhole: boolean): void {
    const { after, newest, collected } = this.#past!;
    this.#past = null;
    const { events, first, last } = collected;
    if (!isWhole || events === null) return;
    const lastChange = events.length > 0 ? last : after;
    const [next] = this.#batches;
    // Changes that were distributed meanwhile must follow without a gap.
    if ((next?.after ?? this.#newest) !== newest) return;
    if (next === undefined) this.#newest = lastChange;
    else this.#batches[0] = { ...next, after: lastChange };
    if (events.length === 0) return;
    const batch = { after, first, last, events: joined(events) };
    this.#batches.unshift(batch);
    this.#bytes += batch.events.length;
    this.#reply = null;
  }

  // --- reading

  /**
   * Everything after the revision `reached`, up to the revision `last` that was distributed. Null: the
   * watcher must read the history.
   */
  recent(reached: number, last: number): EncodedReply | null {
    let batch = this.#batches.length;
    while (batch > 0 && this.#batches[batch - 1]!.last > reached) batch--;
    const oldest = this.#batches[batch];
    if (oldest === undefined || reached < oldest.after || reached >= oldest.first) return null;
    if (this.#reply?.batch === batch && this.#reply.reply.revision === last)
      return this.#reply.reply;
    const events = this.#batches.slice(batch).map((each) => each.events);
    const reply = { outcome: Outcome.ok, revision: last, events, history: noBytes };
    this.#reply = { batch, reply };
    return reply;
  }

  /** See `readSlice`. Many watchers may begin at the same revision, such as after a failure of their node. */
  read(state: WatchedState, after: number, last: number): Slice | null {
    if (this.#slice?.after === after) return { ...this.#slice, changeCount: 0 };
    this.#slice = readSlice(state, this.demand, after, last);
    return this.#slice;
  }

  #dropOld(): void {
    const maxBytes = Math.min(maxRecentBytes, recentBytesPerWatcher * this.watchers.size);
    let dropped = 0;
    // The newest batch is needed in any case.
    while (this.#bytes > maxBytes && dropped < this.#batches.length - 1)
      this.#bytes -= this.#batches[dropped++]!.events.length;
    if (dropped > 0) this.#batches = this.#batches.slice(dropped);
  }
}

/** The events of the next batch. */
class Collected {
  /** Null: they are too much for one reply. */
  events: Uint8Array[] | null = [];
  first = 0;
  last = 0;
  bytes = 0;
  #event: SharedEvent | null = null;

  /** Returns true for the first event. */
  add(event: SharedEvent, previous: boolean): boolean {
    // Two ranges of the group contain the key.
    if (event === this.#event) return false;
    this.#event = event;
    this.last = event.revision;
    const isFirst = this.first === 0;
    if (isFirst) this.first = event.revision;
    if (this.events === null) return isFirst;
    const encoded = event.encoded(previous);
    this.events.push(encoded);
    this.bytes += encoded.length;
    const { maxRevisionBytes, replyBytes } = watchLimits;
    if (this.bytes > (this.first === this.last ? maxRevisionBytes : replyBytes)) this.events = null;
    return isFirst;
  }
}

function joined(events: readonly Uint8Array[]): Uint8Array {
  return events.length === 1 ? events[0]! : Buffer.concat(events);
}

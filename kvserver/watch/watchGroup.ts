import { noBytes } from "../../lib/bytes.js";
import { Outcome } from "../../proto/keyValue.js";
import { watchLimits } from "../options.js";
import {
  readSlice,
  type Subscription,
  type EncodedReply,
  type SharedEvent,
  type Slice,
  type WatchedState,
} from "./events.js";

/** Size limits for the recent events buffered for blocked watchers: per watcher and per group. */
export const recentBytesPerWatcher = 4 * 1024;
const maxRecentBytes = 1024 * 1024;

/** The events of one broadcast. */
interface Batch {
  /** Revision of the group's last event before this batch. */
  readonly after: number;
  /** Revisions of the first and the last event. */
  readonly first: number;
  readonly last: number;
  readonly events: Uint8Array;
}

/** Historical events being collected by a `CatchUp` scan. */
interface CatchUpState {
  /** Start revision, exclusive: no watcher needs older events. */
  readonly after: number;
  /** Revision of the group's latest event when the scan started. */
  readonly newest: number;
  readonly collected: BatchBuilder;
}

/**
 * A set of watchers with the same subscription, and a buffer of their recent events.
 *
 *     store changes            1  2  3 | 4  5 | 6  7  8  9 |
 *     events for this group    .     . |    . |    .  .    |
 *     batches                          | after 3: 5..5     | after 5: 7..8 |
 *
 * A watcher at revision 5 or 6 receives the last batch. A bounded number of batches is kept until all watchers
 * have received them. A watcher that lags further reads from the history.
 */
export class WatchGroup<Watcher extends { reached: number }> {
  readonly name: string;
  readonly subscription: Subscription;
  readonly watchers = new Set<Watcher>();
  /** Revision of the last broadcast change in the watched ranges. */
  #newest: number;
  #batches: Batch[] = [];
  #bytes = 0;
  #next = new BatchBuilder();
  /** Caches the last encoded reply, because watchers in a group usually need the same one. */
  #reply: { readonly batch: number; readonly reply: EncodedReply } | null = null;
  #slice: Slice | null = null;
  #catchUp: CatchUpState | null = null;

  constructor(name: string, subscription: Subscription, revision: number) {
    this.name = name;
    this.subscription = subscription;
    this.#newest = revision;
  }

  /** Whether a watcher at `revision` has received all events. */
  isUpToDate(revision: number): boolean {
    return revision >= this.#newest;
  }

  // --- broadcasting

  /** Adds an event to the pending batch. Returns true if it is the batch's first event. */
  collect(event: SharedEvent): boolean {
    return this.#next.add(event, this.subscription.previous);
  }

  /** Seals the pending batch. @param before the last revision of the previous broadcast. */
  closeBatch(before: number): void {
    const { events, first, last } = this.#next;
    this.#next = new BatchBuilder();
    // Advance up-to-date watchers, so that they never rescan older history.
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

  /** Advances to `revision` without buffering events; watchers must read the gap from the history. */
  skipTo(revision: number): void {
    this.#newest = revision;
    this.dropBatches();
  }

  /** Drops the batches once all watchers have received them. */
  dropSentBatches(): void {
    for (const watcher of this.watchers) if (!this.isUpToDate(watcher.reached)) return;
    this.dropBatches();
  }

  dropBatches(): void {
    this.#batches = [];
    this.#bytes = 0;
    this.#reply = null;
    this.#slice = null;
  }

  // --- catch-up for watchers that start at a past revision

  /** Starts a catch-up. Returns the revision after which the watchers need events. */
  beginCatchUp(): number {
    let after = this.#newest;
    for (const { reached } of this.watchers) after = Math.min(after, reached);
    this.#catchUp = { after, newest: this.#newest, collected: new BatchBuilder() };
    return after;
  }

  /** Collects a historical event, and returns the number of bytes added. */
  collectCatchUp(event: SharedEvent): number {
    if (this.#catchUp === null || event.revision <= this.#catchUp.after) return 0;
    const { collected } = this.#catchUp;
    const before = collected.bytes;
    collected.add(event, this.subscription.previous);
    return collected.bytes - before;
  }

  /**
   * Finishes a catch-up by prepending its events to the buffer. If it is incomplete, watchers fall back to the history.
   */
  endCatchUp(isComplete: boolean): void {
    const { after, newest, collected } = this.#catchUp!;
    this.#catchUp = null;
    const { events, first, last } = collected;
    if (!isComplete || events === null) return;
    const lastChange = events.length > 0 ? last : after;
    const [next] = this.#batches;
    // Discard the result if there is a gap between it and the events broadcast during the scan.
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
   * Returns the buffered events after revision `reached`, up to the last broadcast revision `last`, or null if the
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

  /** A cached `readSlice`: many watchers may resume from the same revision, for example after a node failure. */
  read(state: WatchedState, after: number, last: number): Slice | null {
    if (this.#slice?.after === after) return { ...this.#slice, changeCount: 0 };
    this.#slice = readSlice(state, this.subscription, after, last);
    return this.#slice;
  }

  #dropOld(): void {
    const maxBytes = Math.min(maxRecentBytes, recentBytesPerWatcher * this.watchers.size);
    let dropped = 0;
    // Always keep the newest batch.
    while (this.#bytes > maxBytes && dropped < this.#batches.length - 1)
      this.#bytes -= this.#batches[dropped++]!.events.length;
    if (dropped > 0) this.#batches = this.#batches.slice(dropped);
  }
}

/** Accumulates the events of a batch. */
class BatchBuilder {
  /** Null once the events exceed the size limit of a reply. */
  events: Uint8Array[] | null = [];
  first = 0;
  last = 0;
  bytes = 0;
  #event: SharedEvent | null = null;

  /** Returns true if this is the first event. */
  add(event: SharedEvent, previous: boolean): boolean {
    // Deduplicate an event that matches several ranges of the group.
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

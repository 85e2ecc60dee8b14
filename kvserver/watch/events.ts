/** Encodes store changes as watch events. */
import { noBytes } from "../../lib/bytes.js";
import type { KvEntry, Outcome, Range, WatchReply } from "../../proto/keyValue.js";
import {
  watchMethod,
  watchReplyCodec,
  watchRequestCodec,
  writeEventPart,
  type Init,
} from "../../proto/keyValueCodecs.js";
import { writeBytes, writeNumber } from "../../rpc/api/handCodec.js";
import type { Codec, MethodDescriptor } from "../../rpc/api/service.js";
import { ByteWriter, encodeMessage } from "../../rpc/protobuf/byteWriter.js";
import { watchLimits } from "../options.js";
import type { LeaseTable } from "../state/leases.js";
import type { Change, Version, VersionedStore } from "../store/versionedStore.js";
import { RangeIndex } from "./rangeIndex.js";

/** The subset of `KvStateMachine` needed to encode events. */
export interface WatchedState {
  readonly data: Pick<VersionedStore, "changes">;
  readonly leases: Pick<LeaseTable, "getIdForVersion">;
}

/** The ranges and options of a watch. Watchers with equal subscriptions share encoded events. */
export interface Subscription {
  readonly ranges: readonly Range[];
  readonly previous: boolean;
}

/** A `WatchReply` with pre-encoded events. */
export interface EncodedReply {
  readonly outcome: Outcome;
  readonly revision: number;
  readonly events: readonly Uint8Array[];
  readonly history: Uint8Array;
}

/** Produces the same wire format as the `WatchReply` codec. */
const encodedReplyCodec: Codec<WatchReply, EncodedReply> = {
  encode({ outcome, revision, events, history }, writer) {
    writeNumber(writer, 8, outcome);
    writeNumber(writer, 16, revision);
    for (const event of events) writer.borrowRaw(event);
    writeBytes(writer, 34, history);
  },
  decode: (bytes) => watchReplyCodec.decode(bytes),
};

/** The `KeyValue.Watch` method descriptor, with pre-encoded replies. */
export const encodedWatchMethod: MethodDescriptor = { ...watchMethod, response: encodedReplyCodec };

/** Returns a map key that uniquely identifies a subscription. */
export function getSubscriptionKey(subscription: Subscription): string {
  return encodeMessage(watchRequestCodec, subscription).toString("latin1");
}

/** The shared scratch buffer is replaced if it grows beyond this size. */
const maxWriterBytes = 1024 * 1024;
let writer = new ByteWriter();

/** A change that is encoded lazily and at most once per variant: with and without the previous value. */
export class SharedEvent {
  readonly revision: number;
  readonly #change: Change;
  readonly #leases: WatchedState["leases"];
  #short: Uint8Array | null = null;
  #full: Uint8Array | null = null;

  /** @param change borrowed; valid only until the next event is created. */
  constructor(change: Change, leases: WatchedState["leases"]) {
    this.#leases = leases;
    this.revision = change.now.modRevision;
    this.#change = change;
  }

  encoded(previous: boolean): Uint8Array {
    if (previous) return (this.#full ??= encode(this.#change, this.#leases, true));
    return (this.#short ??= encode(this.#change, this.#leases, false));
  }
}

function encode(change: Change, leases: WatchedState["leases"], previous: boolean): Uint8Array {
  writeChange(change, leases, previous, writer);
  const event = writer.finish();
  if (writer.capacity > maxWriterBytes) writer = new ByteWriter();
  else writer.reset();
  return event;
}

function writeChange(
  { now, before }: Change,
  leases: WatchedState["leases"],
  previous: boolean,
  to: ByteWriter,
): void {
  const entry = toEntry(now, leases);
  const event =
    previous && before !== null ? { entry, previous: toEntry(before, leases) } : { entry };
  writeEventPart(event, to);
}

function toEntry(found: Version, leases: WatchedState["leases"]): Init<KvEntry> {
  const { key, value, createRevision, modRevision, version } = found;
  const lease = found.lease === 0 ? noBytes : leases.getIdForVersion(found);
  return { key, value, createRevision, modRevision, version, lease };
}

/** The encoded events of a range of complete revisions. */
export interface Slice {
  /** Start revision, exclusive. */
  readonly after: number;
  /** End revision, inclusive. */
  readonly revision: number;
  readonly events: Uint8Array;
  /** Number of changes scanned, including those outside the watched ranges. */
  readonly changeCount: number;
}

/**
 * Reads events from the history, starting after revision `after` and ending at or before `last`. Returns null if the
 * next revision is too large for one reply.
 */
export function readSlice(
  { data, leases }: WatchedState,
  { ranges, previous }: Subscription,
  after: number,
  last: number,
): Slice | null {
  const watched = new RangeIndex<null>();
  for (const range of ranges) watched.add(range, null);
  const changes = data.changes(after);
  const events = new ByteWriter();
  let changeCount = 0;
  /** The current revision, and the buffer offset at which its events start. */
  let revision = after;
  let start = 0;
  const sliceTo = (end: number): Slice => {
    return { after, revision: end, events: events.truncate(start).finish(), changeCount };
  };
  for (let change = changes.next(); ; change = changes.next()) {
    if (change === undefined) continue;
    if (change === null || change.now.modRevision > last) {
      start = events.length;
      return sliceTo(last);
    }
    if (change.now.modRevision > revision) {
      start = events.length;
      const isFull = start > watchLimits.replyBytes || changeCount > watchLimits.changesPerTick;
      if (isFull) return sliceTo(revision);
      revision = change.now.modRevision;
    }
    changeCount++;
    if (watched.includes(change.now.key)) writeChange(change, leases, previous, events);
    if (events.length - start <= watchLimits.maxRevisionBytes) continue;
    return start > 0 ? sliceTo(revision - 1) : null;
  }
}

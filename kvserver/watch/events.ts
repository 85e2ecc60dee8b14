/** Encodes the changes of the store for watchers. */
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
import { ByteWriter } from "../../rpc/protobuf/byteWriter.js";
import { watchLimits } from "../options.js";
import type { Leases } from "../state/leases.js";
import type { Change, Version, VersionedStore } from "../store/versionedStore.js";
import { RangeIndex } from "./rangeIndex.js";

/** What encoding needs of `KvStateMachine`. */
export interface WatchedState {
  readonly data: Pick<VersionedStore, "changes">;
  readonly leases: Pick<Leases, "idIn">;
}

/** What a client wants to see. Watchers with the same demand share their events. */
export interface Demand {
  readonly ranges: readonly Range[];
  readonly previous: boolean;
}

/** A `WatchReply` whose events are encoded already. */
export interface EncodedReply {
  readonly outcome: Outcome;
  readonly revision: number;
  readonly events: readonly Uint8Array[];
  readonly history: Uint8Array;
}

/** Also of a `WatchReply`, field for field. */
const encodedReplyCodec: Codec<WatchReply, EncodedReply> = {
  encode({ outcome, revision, events, history }, writer) {
    writeNumber(writer, 8, outcome);
    writeNumber(writer, 16, revision);
    for (const event of events) writer.lendRaw(event);
    writeBytes(writer, 34, history);
  },
  decode: (bytes) => watchReplyCodec.decode(bytes),
};

/** `KeyValue.Watch` as the hub answers it. */
export const encodedWatchMethod: MethodDescriptor = { ...watchMethod, response: encodedReplyCodec };

/** Tells demands from one another. */
export function nameOf(demand: Demand): string {
  const encoded = new ByteWriter();
  watchRequestCodec.encode(demand, encoded);
  return encoded.finish().toString("latin1");
}

/** Grows to the size of the largest event so far, up to this. */
const maxWriterBytes = 1024 * 1024;
let writer = new ByteWriter();

/** A change, encoded at most once for each form in which watchers want it. */
export class SharedEvent {
  readonly revision: number;
  readonly #change: Change;
  readonly #leases: WatchedState["leases"];
  #short: Uint8Array | null = null;
  #full: Uint8Array | null = null;

  /** @param change is read until the next event is made. */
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
  const entry = entryOf(now, leases);
  const event =
    previous && before !== null ? { entry, previous: entryOf(before, leases) } : { entry };
  writeEventPart(event, to);
}

function entryOf(found: Version, leases: WatchedState["leases"]): Init<KvEntry> {
  const { key, value, createRevision, modRevision, version } = found;
  const lease = found.lease === 0 ? noBytes : leases.idIn(found);
  return { key, value, createRevision, modRevision, version, lease };
}

/** The events of some whole revisions. */
export interface Slice {
  /** The slice begins after this revision, */
  readonly after: number;
  /** and ends with this one. */
  readonly revision: number;
  readonly events: Uint8Array;
  /** Changes that were read, whether somebody watches their keys or not. */
  readonly changeCount: number;
}

/**
 * Reads a part of the history that begins after the revision `after` and ends with `last` or earlier. Null:
 * the next revision is too large for a reply.
 */
export function readSlice(
  { data, leases }: WatchedState,
  { ranges, previous }: Demand,
  after: number,
  last: number,
): Slice | null {
  const watched = new RangeIndex<null>();
  for (const range of ranges) watched.add(range, null);
  const changes = data.changes(after);
  const events = new ByteWriter();
  let changeCount = 0;
  /** The revision that is being read, and where its events begin. */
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

/** Converts store events to etcd's encoding. Watchers of the same keys share the encoded events. */
import { equalBytes } from "../../lib/bytes.js";
import type { WatchEvent } from "../../proto/keyValue.js";
import { watchReplyCodec } from "../../proto/keyValueCodecs.js";
import { ByteWriter } from "../../rpc/protobuf/byteWriter.js";
import { mvccpb } from "./gen/messages.js";
import { EventCodec } from "./gen/services.js";
import { keyValueOf } from "./keyValue.js";

const { EventType } = mvccpb.Event;

/** The tag of `WatchResponse.events`. */
const eventsTag = (11 << 3) | 2;

/** One event, encoded as a `WatchResponse.events` field. */
export interface EncodedEvent {
  readonly revision: number;
  readonly isDelete: boolean;
  readonly bytes: Uint8Array;
}

interface Converted {
  readonly key: Uint8Array;
  readonly hasPrevious: boolean;
  readonly event: EncodedEvent;
}

/** Maximum number of revisions in the event cache. */
const maxRevisions = 4096;
/** Maximum number of cached events per revision. Kept small because lookup is a linear scan. */
const maxEventsOfRevision = 8;
/** Larger events are not cached: converting them is cheap compared with sending them. */
const maxCachedBytes = 4096;

/** Converts a store's events and caches the results for other watchers. */
export class Events {
  readonly #lists = new WeakMap<Uint8Array, readonly EncodedEvent[]>();
  readonly #joined = new WeakMap<Uint8Array, Uint8Array>();
  /** Cache by revision. Lagging watchers read the same events, but in batches that start at different revisions. */
  #last = new Map<number, readonly Converted[]>();

  /** @param encoded the events of a `WatchReply`. */
  in(encoded: Uint8Array): readonly EncodedEvent[] {
    let events = this.#lists.get(encoded);
    if (events === undefined) {
      events = watchReplyCodec.decode(encoded).events.map((event) => this.#convert(event));
      this.#lists.set(encoded, events);
    }
    return events;
  }

  /** Like `in`, but concatenates the events into one buffer. */
  allIn(encoded: Uint8Array): Uint8Array {
    let events = this.#joined.get(encoded);
    if (events === undefined) {
      events = Buffer.concat(this.in(encoded).map(({ bytes }) => bytes));
      this.#joined.set(encoded, events);
    }
    return events;
  }

  #convert(found: WatchEvent): EncodedEvent {
    const { key, modRevision } = found.entry;
    const hasPrevious = found.previous !== null;
    const ofRevision = this.#last.get(modRevision) ?? [];
    const same = ofRevision.find(
      (each) => each.hasPrevious === hasPrevious && equalBytes(each.key, key),
    );
    if (same !== undefined) return same.event;
    const event = converted(found);
    if (event.bytes.length > maxCachedBytes || ofRevision.length === maxEventsOfRevision)
      return event;
    if (this.#last.size === maxRevisions) this.#last = new Map();
    this.#last.set(modRevision, [...ofRevision, { key: Uint8Array.from(key), hasPrevious, event }]);
    return event;
  }
}

function converted({ entry, previous }: WatchEvent): EncodedEvent {
  const { key, modRevision: revision, version } = entry;
  const isDelete = version === 0;
  const event = {
    type: isDelete ? EventType.DELETE : EventType.PUT,
    kv: isDelete ? { key, mod_revision: BigInt(revision) } : keyValueOf(entry),
    ...(previous !== null && { prev_kv: keyValueOf(previous) }),
  };
  const writer = new ByteWriter(eventBytesExpected + entry.value.length);
  writer.uint32(eventsTag).fork(eventBytesExpected);
  EventCodec.encode(event, writer);
  writer.ldelim();
  return { revision, isDelete, bytes: writer.take() };
}

const eventBytesExpected = 120;

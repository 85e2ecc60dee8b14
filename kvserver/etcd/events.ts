/** Events of the store in the form of etcd's API. Watchers of the same keys share them. */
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

/** One event, as a part of a `WatchResponse`. */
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

/** How many of the latest revisions are remembered. */
const maxRevisions = 4096;
/** How many events of each revision are remembered. The number is small, so that finding one is fast. */
const maxEventsOfRevision = 8;
/** Larger events are not remembered, because converting them costs little compared with sending them. */
const maxRememberedBytes = 4096;

/** Converts the events of one store, and remembers them for other watchers. */
export class Events {
  readonly #lists = new WeakMap<Uint8Array, readonly EncodedEvent[]>();
  readonly #joined = new WeakMap<Uint8Array, Uint8Array>();
  /** Watchers that are behind read the same events again and again, each time from another revision on. */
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

  /** As `in`, with all events in one piece. */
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
    if (event.bytes.length > maxRememberedBytes || ofRevision.length === maxEventsOfRevision)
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

import type { Codec } from "../../rpc/api/service.js";
import type { EncodedReply, EventFormat } from "../watch/events.js";
import type { Backend } from "./backend.js";
import { toKeyValue } from "./convert.js";
import { mvccpb, type etcdserverpb } from "./gen/messages.js";
import { EventCodec, WatchResponseCodec } from "./gen/services.js";

const { DELETE } = mvccpb.Event.EventType;

/** Encodes an event as a `WatchResponse.events` field. */
export const etcdEventFormat: EventFormat = {
  name: "etcd",
  write({ entry, previous }, writer) {
    const event: mvccpb.Event.$Properties =
      entry.version === 0
        ? { type: DELETE, kv: { key: entry.key, mod_revision: BigInt(entry.modRevision) } }
        : { kv: toKeyValue(entry) };
    if (previous !== null) event.prev_kv = toKeyValue(previous);
    writer.tag(11, 2).fork(entry.key.length + entry.value.length + (previous?.value.length ?? 0));
    EventCodec.encode(event, writer);
    writer.ldelim();
  },
};

export type WatchResponse =
  etcdserverpb.WatchResponse.$Properties | { readonly id: bigint; readonly reply: EncodedReply };

/** Encodes responses with events by hand, because there can be a million per second. */
export function createWatchResponseCodec(
  backend: Pick<Backend, "writeHeader">,
): Codec<unknown, WatchResponse> {
  return {
    encode(response, writer) {
      if (!("reply" in response)) return WatchResponseCodec.encode(response, writer);
      const { revision, events, fragment } = response.reply;
      // A client merges fragments under the first one's header, which must therefore cover the unfinished revision.
      backend.writeHeader(writer, fragment ? revision + 1 : revision);
      if (response.id !== 0n) writer.uint32(16).bigInt64(response.id);
      if (fragment) writer.uint32(56).bool(true);
      for (const encoded of events) writer.borrowRaw(encoded);
    },
    decode: (bytes) => WatchResponseCodec.decode(bytes),
  };
}

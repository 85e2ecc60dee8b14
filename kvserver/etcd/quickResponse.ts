/** Hand-written encoders for the most frequent responses. Their output is identical to that of the generated codecs. */
import type { Codec } from "../../rpc/api/service.js";
import type { ByteWriter } from "../../rpc/protobuf/byteWriter.js";
import type { Version } from "../store/versionedStore.js";
import { etcdserverpb } from "./gen/messages.js";
import { leaseNumberOf } from "./leaseIds.js";
import type { Store } from "./store.js";

const { SortOrder, SortTarget } = etcdserverpb.RangeRequest;

/** A response to a Put or to a single-key Range. */
export class QuickResponse {
  readonly #store: Store;
  readonly #revision: number;
  readonly #found: Version | undefined;

  /** @param found must stay valid until the response is encoded. */
  constructor(store: Store, revision: number, found?: Version) {
    this.#store = store;
    this.#revision = revision;
    this.#found = found;
  }

  write(writer: ByteWriter): void {
    this.#store.writeHeader(writer, this.#revision);
    if (this.#found === undefined) return;
    writer.uint32(18).fork(this.#found.key.length + this.#found.value.length);
    this.#writeKeyValue(this.#found, writer);
    writer.ldelim();
    writer.field(32, 1);
  }

  #writeKeyValue(found: Version, writer: ByteWriter): void {
    const { key, value, createRevision, modRevision, version } = found;
    writer.uint32(10).bytes(key);
    writer.field(16, createRevision).field(24, modRevision).field(32, version);
    if (value.length > 0) writer.uint32(42).borrow(value);
    if (found.lease === 0) return;
    const lease = leaseNumberOf(this.#store.kvServer.machine.leases.getIdForVersion(found));
    if (lease !== 0n) writer.uint32(48).bigInt64(lease);
  }
}

/** Extends a codec to also encode the hand-encoded responses of this module. */
export function quickly<T, Init>(codec: Codec<T, Init>): Codec<T, Init | QuickResponse> {
  return {
    encode(response, writer) {
      if (response instanceof QuickResponse) response.write(writer);
      else codec.encode(response, writer);
    },
    decode: (bytes) => codec.decode(bytes),
  };
}

/** Returns true for a plain read of one key at the latest revision. */
export function isOneKey(request: etcdserverpb.RangeRequest): boolean {
  const { key, range_end, revision, keys_only, count_only, sort_order, sort_target } = request;
  return (
    key.length > 0 &&
    range_end.length === 0 &&
    revision === 0n &&
    !keys_only &&
    !count_only &&
    sort_order === SortOrder.NONE &&
    sort_target === SortTarget.KEY &&
    request.min_mod_revision === 0n &&
    request.max_mod_revision === 0n &&
    request.min_create_revision === 0n &&
    request.max_create_revision === 0n
  );
}
